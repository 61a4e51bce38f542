"""The actions and resources that calls to the later services need, and the policies of AWS and of resources."""

import json
from pathlib import Path
from typing import Any

from botocore.config import Config
from botocore.exceptions import ClientError
from support.labs.api_lab import REGION, SESSION, Lab, refused

from nomad_testkit.ec2.aws_proxy import aws_proxy

ACCOUNT = "123456789012"
HERE = f"us-east-1:{ACCOUNT}"
USER = f"arn:aws:iam::{ACCOUNT}:user/someone"


def policy(action: str, resource: str = "*", effect: str = "Allow", **more: Any) -> str:
    statement = {"Effect": effect, "Action": action, "Resource": resource, **more}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


def is_denied(call: Any, **arguments: Any) -> bool:
    """Whether IAM denies a call; one that it allows may still fail, such as for a resource that does not exist."""
    try:
        call(**arguments)
    except ClientError as error:
        if error.response["ResponseMetadata"]["HTTPStatusCode"] >= 500:
            raise
        return error.response["Error"]["Code"].startswith("AccessDenied")
    return False


def test_a_hosts_role_reads_one_secret_and_not_another(lab: Lab) -> None:
    secrets = lab.client("secretsmanager")
    gossip, other = (secrets.create_secret(Name=name, SecretString=name)["ARN"] for name in ("gossip", "gossip-2"))
    lab.profile()
    document = policy("secretsmanager:GetSecretValue", gossip)
    lab.iam.put_role_policy(RoleName="role", PolicyName="own", PolicyDocument=document)
    instance = lab.running(IamInstanceProfile={"Name": "profile"})
    key = json.loads(str(lab.metadata(instance, "meta-data/iam/security-credentials/role")))
    host = lab.client(
        "secretsmanager",
        aws_access_key_id=key["AccessKeyId"],
        aws_secret_access_key=key["SecretAccessKey"],
        aws_session_token=key["Token"],
    )
    for name in ("gossip", gossip, gossip[:-7]):
        assert host.get_secret_value(SecretId=name)["SecretString"] == "gossip"
    said = refused("AccessDeniedException", host.get_secret_value, SecretId="gossip-2")
    assert f"secretsmanager:GetSecretValue on resource: {other} because" in said
    refused("AccessDeniedException", host.put_secret_value, SecretId="gossip", SecretString="mine")


EVENTS = [{"timestamp": 1, "message": "hello"}]
CASES: list[tuple[str, str, str, Any]] = [
    ("ssm:GetParameter", "parameter/nomad/mine", "get_parameter", lambda name: {"Name": f"/nomad/{name}:2"}),
    ("ssm:GetParameters", "parameter/mine", "get_parameters", lambda name: {"Names": ["mine", name]}),
    ("ssm:GetParametersByPath", "parameter/mine/*", "get_parameters_by_path", lambda name: {"Path": f"/{name}/"}),
    ("secretsmanager:CreateSecret", "secret:mine-??????", "create_secret", lambda name: {"Name": name}),
    ("logs:CreateLogGroup", "log-group:mine", "create_log_group", lambda name: {"logGroupName": name}),
    ("logs:DescribeLogStreams", "log-group:mine:*", "describe_log_streams", lambda name: {"logGroupName": name}),
    (
        "logs:PutLogEvents",
        "log-group:hosts:log-stream:mine",
        "put_log_events",
        lambda name: {"logGroupName": "hosts", "logStreamName": name, "logEvents": EVENTS},
    ),
    (
        "sqs:SendMessage",
        "mine",
        "send_message_batch",
        lambda name: {"QueueUrl": f"https://queue/{ACCOUNT}/{name}", "Entries": [{"Id": "1", "MessageBody": "hello"}]},
    ),
    ("sns:Publish", "mine", "publish", lambda name: {"TopicArn": f"arn:aws:sns:{HERE}:{name}", "Message": "hello"}),
    ("dynamodb:GetItem", "table/mine", "get_item", lambda name: {"TableName": name, "Key": {"id": {"S": "1"}}}),
    (
        "dynamodb:PutItem",
        "table/mine",
        "transact_write_items",
        lambda name: {"TransactItems": [{"Put": {"TableName": name, "Item": {"id": {"S": "1"}}}}]},
    ),
    ("ecr:ListImages", "repository/mine", "list_images", lambda name: {"repositoryName": name}),
    (
        "acm:GetCertificate",
        "certificate/mine",
        "get_certificate",
        lambda name: {"CertificateArn": f"arn:aws:acm:{HERE}:certificate/{name}"},
    ),
]


def test_each_call_needs_its_action_on_its_resource(lab: Lab) -> None:
    for number, (action, resource, call, arguments) in enumerate(CASES):
        service = action.partition(":")[0]
        user = lab.user(policy(action, f"arn:aws:{service}:{HERE}:{resource}"), name=f"user-{number}")
        method = getattr(lab.client(service, **user), call)
        assert [is_denied(method, **arguments(name)) for name in ("mine", "other")] == [False, True], action


def test_a_call_whose_resource_is_unknown_needs_its_action_on_any(lab: Lab) -> None:
    rule = f"arn:aws:events:{HERE}:rule/mine"
    events = lab.client("events", **lab.user(policy("events:*Rule", rule), policy("events:DeleteRule", effect="Deny")))
    assert not is_denied(events.describe_rule, Name="mine")
    assert is_denied(events.delete_rule, Name="mine")
    assert is_denied(events.list_rules)


def test_a_customers_key_needs_permission_to_decrypt(lab: Lab) -> None:
    kms, secrets = lab.client("kms"), lab.client("secretsmanager")
    mine, other = (kms.create_key()["KeyMetadata"]["Arn"] for _ in range(2))
    kms.create_alias(AliasName="alias/mine", TargetKeyId=mine)
    user = lab.user(policy("kms:*crypt", mine), policy("secretsmanager:GetSecretValue"), policy("ssm:GetParameter"))
    theirs = {name: lab.client(name, **user) for name in ("kms", "secretsmanager", "ssm")}
    blob = theirs["kms"].encrypt(KeyId="alias/mine", Plaintext=b"unseal")["CiphertextBlob"]
    assert theirs["kms"].decrypt(CiphertextBlob=blob)["Plaintext"] == b"unseal"
    assert is_denied(theirs["kms"].decrypt, CiphertextBlob=kms.encrypt(KeyId=other, Plaintext=b"x")["CiphertextBlob"])
    for name, key in (("mine", mine), ("other", other), ("default", "alias/aws/ssm")):
        secrets.create_secret(Name=name, SecretString="x", **({} if name == "default" else {"KmsKeyId": key}))
        lab.client("ssm").put_parameter(Name=name, Value="x", Type="SecureString", KeyId=key)
        assert is_denied(theirs["secretsmanager"].get_secret_value, SecretId=name) is (name == "other")
        assert is_denied(theirs["ssm"].get_parameter, Name=name, WithDecryption=True) is (name == "other")


def test_a_secret_is_not_read_by_a_detour(lab: Lab) -> None:
    lab.client("secretsmanager").create_secret(Name="gossip", SecretString="x")
    user = lab.user(policy("ssm:*"), policy("secretsmanager:BatchGetSecretValue"))
    reference = "/aws/reference/secretsmanager/gossip"
    assert is_denied(lab.client("ssm", **user).get_parameter, Name=reference, WithDecryption=True)
    batch = lab.client("secretsmanager", **user).batch_get_secret_value
    assert is_denied(batch, SecretIdList=["gossip"])
    assert is_denied(batch, Filters=[{"Key": "name", "Values": ["gossip"]}])


def test_tags_and_the_policy_of_a_secret_count(lab: Lab) -> None:
    secrets, read = lab.client("secretsmanager"), "secretsmanager:GetSecretValue"
    user = lab.user(policy(read, Condition={"StringEquals": {"aws:ResourceTag/cluster": "mine"}}))
    cases = [
        ("mine", None, False),
        ("other", None, True),
        ("other", policy(read, Principal={"AWS": USER}), False),
        ("other", policy(read, Principal={"AWS": f"arn:aws:iam::{ACCOUNT}:root"}), True),  # it only delegates
        ("mine", policy(read, effect="Deny", Principal="*"), True),
        (
            "mine",
            policy(read, effect="Deny", Principal="*", Condition={"StringNotEquals": {"aws:SourceVpce": "x"}}),
            False,
        ),
    ]
    theirs = lab.client("secretsmanager", **user)
    for number, (tag, document, denied) in enumerate(cases):
        arn = secrets.create_secret(Name=f"s{number}", SecretString="x", Tags=[{"Key": "cluster", "Value": tag}])["ARN"]
        if document:
            secrets.put_resource_policy(SecretId=arn, ResourcePolicy=document)
        assert is_denied(theirs.get_secret_value, SecretId=arn) is denied, (tag, document)


def test_a_bucket_policy_denies_only_if_its_condition_holds(lab: Lab) -> None:
    s3 = lab.client("s3")
    s3.create_bucket(Bucket="snapshots")
    s3.put_object(Bucket="snapshots", Key="nomad/1", Body=b"x")
    listing = policy("s3:ListBucket", Condition={"StringLike": {"s3:prefix": "nomad/*"}})
    theirs = lab.client("s3", **lab.user(policy("s3:GetObject"), listing))
    for secure, denied in (("true", False), ("false", True)):  # the lab's clients use HTTP
        condition = {"Bool": {"aws:SecureTransport": secure}}
        document = policy("s3:*Object", "arn:aws:s3:::snapshots/*", "Deny", Principal="*", Condition=condition)
        s3.put_bucket_policy(Bucket="snapshots", Policy=document)
        assert is_denied(theirs.get_object, Bucket="snapshots", Key="nomad/1") is denied
        assert s3.get_object(Bucket="snapshots", Key="nomad/1")["Body"].read() == b"x"
    assert [is_denied(theirs.list_objects_v2, Bucket="snapshots", Prefix=p) for p in ("nomad/", "")] == [False, True]


def test_a_request_over_tls_is_secure_transport(lab: Lab, tmp_path: Path) -> None:
    user: Any = lab.user(policy("kms:ListKeys", Condition={"Bool": {"aws:SecureTransport": "true"}}))
    assert is_denied(lab.client("kms", **user).list_keys)
    (bundle := tmp_path / "ca.pem").write_text(lab.ca.cert_pem)
    with aws_proxy(("127.0.0.1", lab.api.ports[1]), bundle, {}) as variables:
        config = Config(proxies={"https": variables["HTTPS_PROXY"]})
        url = f"https://kms.{REGION}.amazonaws.com"
        kms: Any = SESSION.client("kms", REGION, endpoint_url=url, verify=str(bundle), config=config, **user)
        assert not is_denied(kms.list_keys)


def test_policies_of_aws_are_attached_and_evaluated(lab: Lab) -> None:
    ec2 = lab.client("ec2", **lab.user())
    refused("UnauthorizedOperation", ec2.describe_instances)
    arn = "arn:aws:iam::aws:policy/AmazonEC2ReadOnlyAccess"
    lab.iam.attach_user_policy(UserName="someone", PolicyArn=arn)
    assert ec2.describe_instances()["Reservations"] == []
    refused("UnauthorizedOperation", ec2.create_key_pair, KeyName="mine")
    assert lab.iam.get_policy(PolicyArn=arn)["Policy"]["AttachmentCount"] == 1
    refused("NoSuchEntity", lab.iam.attach_user_policy, UserName="someone", PolicyArn=f"{arn}Typo")
    listed = lab.iam.list_policies(Scope="AWS", PathPrefix="/job-function/")["Policies"]
    assert "ViewOnlyAccess" in [one["PolicyName"] for one in listed]


def test_deleting_several_objects_needs_permission_for_each(lab: Lab) -> None:
    lab.client("s3").create_bucket(Bucket="snapshots")
    delete = lab.client("s3", **lab.user(policy("s3:DeleteObject", "arn:aws:s3:::snapshots/mine/*"))).delete_objects
    for keys, denied in ((["mine/1", "mine/2"], False), (["mine/1", "other/1"], True)):
        assert is_denied(delete, Bucket="snapshots", Delete={"Objects": [{"Key": key} for key in keys]}) is denied
