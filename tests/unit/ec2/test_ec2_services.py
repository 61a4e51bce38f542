"""The services that are loaded at their first request: which are offered, and what they must never do."""

import copy
import io
import json
import re
import socket
import subprocess
import sys
import threading
import zipfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import moto
import pytest
from botocore.config import Config
from botocore.model import ServiceModel
from botocore.serialize import create_serializer
from moto.backends import get_backend
from moto.events import notifications
from support.labs.api_lab import AMI, Lab, refused

from nomad_testkit.ec2.api import later_services
from nomad_testkit.ec2.aws_services import SERVICES
from nomad_testkit.ec2.stand_in import StandIn

pytestmark = pytest.mark.ci


CBOR = "smithy-rpc-v2-cbor"
LISTINGS = {
    "ssm": ("ssm", "describe_parameters"),
    "elasticloadbalancing": ("elbv2", "describe_load_balancers"),
    "route53": ("route53", "list_hosted_zones"),
    "secretsmanager": ("secretsmanager", "list_secrets"),
    "kms": ("kms", "list_keys"),
    "acm": ("acm", "list_certificates"),
    "logs": ("logs", "describe_log_groups"),
    "monitoring": ("cloudwatch", "describe_alarms"),
    "events": ("events", "list_rules"),
    "sns": ("sns", "list_topics"),
    "sqs": ("sqs", "list_queues"),
    "dynamodb": ("dynamodb", "list_tables"),
    "elasticfilesystem": ("efs", "describe_file_systems"),
    "ecr": ("ecr", "describe_repositories"),
    "lambda": ("lambda", "list_functions"),
    "elasticache": ("elasticache", "describe_cache_clusters"),
    "glue": ("glue", "get_databases"),
    "tagging": ("resourcegroupstaggingapi", "get_resources"),
    "servicediscovery": ("servicediscovery", "list_services"),  # not in the table
}


def test_every_service_answers_and_checks_signature_region_and_permission(lab: Lab) -> None:
    tested_elsewhere = {"ec2", "autoscaling", "iam", "sts", "s3", "ec2-instance-connect", "athena"}
    assert set(SERVICES) - set(LISTINGS) == tested_elsewhere
    nobody = lab.user()
    for name, call in LISTINGS.values():
        assert getattr(lab.client(name), call)()["ResponseMetadata"]["HTTPStatusCode"] == 200
        refused("SignatureDoesNotMatch", getattr(lab.client(name, aws_secret_access_key="wrong"), call))
        client = lab.client(name, **nobody)
        prefixes = {"elbv2": "elasticloadbalancing", "efs": "elasticfilesystem", "resourcegroupstaggingapi": "tag"}
        action = f"{prefixes.get(name, name)}:"
        with pytest.raises(client.exceptions.ClientError, match=rf"\(AccessDenied.* to perform: {action}\w+ because"):
            getattr(client, call)()
        if name != "route53":
            assert "'eu-west-1'" in refused("SignatureDoesNotMatch", getattr(lab.client(name, "eu-west-1"), call))


def test_the_start_loads_no_later_service_and_parses_no_policy_of_aws() -> None:
    script = """
import sys
from support.labs.api_lab import AMI, cloud_lab
from nomad_testkit.ec2.api import iam
with cloud_lab() as lab:
    lab.profile()
    print(iam._aws_policies.cache_info().currsize, *sys.modules)
"""
    support = Path(__file__).parents[2]
    parsed, *modules = subprocess.check_output([sys.executable, "-c", script], cwd=support, text=True).split()
    assert parsed == "0"
    assert not {f"moto.{name}.models" for name in ("secretsmanager", "sqs", "dynamodb", "ssm", "ecr")} & {*modules}


def create_function(lab: Lab) -> Any:
    trust = {"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": "lambda.amazonaws.com"}}
    role = lab.iam.create_role(RoleName="function", AssumeRolePolicyDocument=json.dumps({"Statement": [trust]}))
    with zipfile.ZipFile(code := io.BytesIO(), "w") as archive:
        archive.writestr("drain.py", "def run(event, context): pass")
    return lab.client("lambda").create_function(
        FunctionName="drain",
        Runtime="python3.12",
        Handler="drain.run",
        Role=role["Role"]["Arn"],
        Code={"ZipFile": code.getvalue()},
    )["FunctionArn"]


def test_deliveries_reach_queues_but_no_server_and_run_no_function(lab: Lab) -> None:
    sns, sqs, functions = lab.client("sns"), lab.client("sqs"), lab.client("lambda")
    function = create_function(lab)
    topic, queue = sns.create_topic(Name="topic")["TopicArn"], sqs.create_queue(QueueName="queue")["QueueUrl"]
    with socket.create_server(("127.0.0.1", 0)) as server:
        url = f"http://127.0.0.1:{server.getsockname()[1]}/"
        for protocol, endpoint in (
            ("http", url),
            ("lambda", function),
            ("sqs", topic.replace("sns", "sqs")[:-5] + "queue"),
        ):
            sns.subscribe(TopicArn=topic, Protocol=protocol, Endpoint=endpoint)
        impatient = Config(read_timeout=30, retries={"total_max_attempts": 1}, proxies={})
        lab.client("sns", config=impatient).publish(TopicArn=topic, Message="hello")
        server.setblocking(False)
        with pytest.raises(BlockingIOError):
            server.accept()
    assert json.loads(sqs.receive_message(QueueUrl=queue)["Messages"][0]["Body"])["Message"] == "hello"
    assert "does not run them" in refused("NotImplemented", functions.invoke, FunctionName="drain")


def test_an_instances_change_of_state_runs_no_function(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    events, function = lab.client("events"), create_function(lab)
    pattern = {"source": ["aws.ec2"], "detail": {"state": ["running", "stopped", "terminated"]}}
    events.put_rule(Name="changes", EventPattern=json.dumps(pattern))
    events.put_targets(Rule="changes", Targets=[{"Id": "drain", "Arn": function}])
    monkeypatch.setattr(notifications, "_invoke_lambda", delivery := Mock(wraps=notifications._invoke_lambda))
    monkeypatch.setattr("moto.awslambda.models.LambdaFunction.invoke", execution := Mock())
    lab.halted(instance_id := lab.running())
    lab.ended(instance_id)
    delivery.assert_not_called()  # our backend changes the states by itself
    notifications.send_notification("aws.ec2", "terminated", lab.ec2.meta.region_name, [], {})
    delivery.assert_called_once()
    execution.assert_not_called()


def test_moto_has_no_unknown_way_out_of_the_process() -> None:
    """After an update of moto, confine or refuse each service that this finds."""
    ways = {"requests", "docker", "subprocess", "socket", "smtplib", "urllib.request", "urllib3", "http.client"}
    pattern = re.compile(
        rf"^\s*(?:import|from) ({'|'.join(map(re.escape, ways))})\b(?!\.(?:models|struct))", re.MULTILINE
    )
    root = Path(moto.__file__).parent
    found = {path.relative_to(root).parts[0] for path in root.rglob("*.py") if pattern.search(path.read_text())}
    confined, refused_ones = {"sns", "events", "firehose", "awslambda"}, {"apigateway", "batch"}
    unused = {"core", "utilities", "moto_proxy", "moto_api", "stepfunctions"}  # moto runs no state machine
    assert found == confined | refused_ones | unused


def test_a_long_poll_does_not_block_other_requests(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    sqs = lab.client("sqs")
    queue = sqs.create_queue(QueueName="queue")["QueueUrl"]
    queues, polling = sys.modules["moto.sqs.models"].Queue, threading.Event()
    wait = queues.wait_for_messages

    def announced(*arguments: Any) -> None:
        polling.set()
        wait(*arguments)

    monkeypatch.setattr(queues, "wait_for_messages", announced)
    with ThreadPoolExecutor() as pool:
        poll = pool.submit(sqs.receive_message, QueueUrl=queue, WaitTimeSeconds=20)
        assert polling.wait(60)
        sqs.send_message(QueueUrl=queue, MessageBody="hello")
        assert [message["Body"] for message in poll.result().get("Messages", ())] == ["hello"]


def test_cloudwatch_speaks_cbor(lab: Lab) -> None:
    def speaking_cbor(**options: Any) -> Any:
        client = lab.client("cloudwatch", **options)
        model = copy.deepcopy(client.meta.service_model._service_description)
        model["metadata"] |= {"protocol": CBOR, "protocols": [CBOR], "targetPrefix": "GraniteServiceVersion20100801"}
        client.meta._service_model = ServiceModel(model, "cloudwatch")
        client._serializer = create_serializer(CBOR)
        return client

    cloudwatch = speaking_cbor()
    alarm = {"AlarmName": "busy", "MetricName": "load", "Namespace": "hosts", "Threshold": 0.5, "Period": 60}
    alarm |= {"EvaluationPeriods": 2, "Dimensions": [{"Name": "group", "Value": "clients"}]}
    answer = cloudwatch.put_metric_alarm(ComparisonOperator="GreaterThanThreshold", Statistic="Sum", **alarm)
    assert answer["ResponseMetadata"]["HTTPHeaders"]["smithy-protocol"] == "rpc-v2-cbor"
    assert cloudwatch.describe_alarms()["MetricAlarms"][0].items() >= alarm.items()
    refused("ResourceNotFound", cloudwatch.get_dashboard, DashboardName="missing")
    assert "cloudwatch:DescribeAlarms" in refused("AccessDenied", speaking_cbor(**lab.user()).describe_alarms)


def test_a_new_bucket_has_its_tags_in_s3_control(lab: Lab) -> None:
    tags = [{"Key": "team", "Value": "platform"}]
    lab.client("s3").create_bucket(Bucket="snapshots", CreateBucketConfiguration={"Tags": tags})
    control = lab.client("s3control", config=Config(inject_host_prefix=False, proxies={}))
    # The account is a part of the host's name, which only the proxy resolves.
    control.meta.events.register(
        "before-sign", lambda request, **_: setattr(request, "url", request.url.replace("//123456789012.", "//"))
    )
    assert (
        control.list_tags_for_resource(AccountId="123456789012", ResourceArn="arn:aws:s3:::snapshots")["Tags"] == tags
    )


def test_a_requested_certificate_is_issued_at_once(lab: Lab) -> None:
    acm = lab.client("acm")
    arn = acm.request_certificate(DomainName="nomad.example.com", ValidationMethod="DNS")["CertificateArn"]
    assert acm.describe_certificate(CertificateArn=arn)["Certificate"]["Status"] == "ISSUED"


def test_terraform_is_told_that_a_deleted_queue_is_gone(lab: Lab) -> None:
    sqs = lab.client("sqs")
    mine, its = (sqs.create_queue(QueueName=name)["QueueUrl"] for name in ("mine", "its"))
    sqs.delete_queue(QueueUrl=mine)
    provider = lab.client("sqs", config=Config(user_agent_extra="terraform-provider-aws/6.46.0", proxies={}))
    refused("AWS.SimpleQueueService.NonExistentQueue", provider.delete_queue, QueueUrl=its)
    assert not sqs.list_queues().get("QueueUrls")


@pytest.mark.parametrize(
    "path",
    [
        "ami-amazon-linux-latest/al2023-ami-kernel-default-x86_64",
        "canonical/ubuntu/server/24.04/stable/current/amd64/hvm/ebs-gp3/ami-id",
    ],
)
def test_the_image_under_test_answers_its_runs_parameters_of_amis(lab: Lab, path: str) -> None:
    name = f"/aws/service/{path}"
    run = lab.client("ssm", config=Config(user_agent_extra=StandIn(AMI, "run").product, proxies={}))
    assert run.get_parameter(Name=name)["Parameter"]["Value"] == AMI
    assert [one["Value"] for one in run.get_parameters(Names=[name])["Parameters"]] == [AMI]
    refused("ParameterNotFound", run.get_parameter, Name="/aws/service/global-infrastructure/version")
    refused("ParameterNotFound", lab.client("ssm").get_parameter, Name=name)


def test_a_file_system_keeps_its_backup_policy(lab: Lab) -> None:
    efs = lab.client("efs")
    name = efs.create_file_system()["FileSystemId"]
    for policy in ({"Status": "ENABLED"}, {"Status": "DISABLED"}):
        efs.put_backup_policy(FileSystemId=name, BackupPolicy=policy)
        assert efs.describe_backup_policy(FileSystemId=name)["BackupPolicy"] == policy


def test_a_bucket_is_emptied_after_its_versioning_was_suspended(lab: Lab) -> None:
    """Terraform destroys a versioned bucket in this order."""
    s3, bucket = lab.client("s3"), {"Bucket": "snapshots"}
    s3.create_bucket(**bucket)
    s3.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"}, **bucket)
    version = s3.put_object(Key="old", Body=b"x", **bucket)["VersionId"]
    marker = s3.delete_object(Key="old", **bucket)["VersionId"]
    s3.put_bucket_versioning(VersioningConfiguration={"Status": "Suspended"}, **bucket)
    s3.delete_objects(Delete={"Objects": [{"Key": "old", "VersionId": one} for one in (version, marker)]}, **bucket)
    s3.delete_bucket(**bucket)
    assert s3.list_buckets()["Buckets"] == []


def test_an_operation_that_moto_lacks_is_not_taken_for_a_missing_resource(lab: Lab) -> None:
    efs = lab.client("efs")
    assert "/2015-02-01/account-preferences" in refused("NotImplemented", efs.describe_account_preferences)
    refused("FileSystemNotFound", efs.describe_file_systems, FileSystemId="fs-00000000")


def test_caches_are_described_as_terraform_needs_and_are_gone_once_deleted(lab: Lab) -> None:
    caches = lab.client("elasticache")
    subnets, parameters = {"CacheSubnetGroupName": "a"}, {"CacheParameterGroupName": "a"}
    caches.create_cache_subnet_group(**subnets, CacheSubnetGroupDescription="", SubnetIds=lab.three)
    caches.create_cache_parameter_group(**parameters, CacheParameterGroupFamily="redis7", Description="")
    value = {"ParameterName": "timeout", "ParameterValue": "5"}
    caches.modify_cache_parameter_group(**parameters, ParameterNameValues=[value])
    assert caches.describe_cache_parameters(**parameters)["Parameters"] == [{**value, "Source": "user"}]
    caches.create_replication_group(
        ReplicationGroupId="a", ReplicationGroupDescription="a", EngineVersion="7.0", **subnets
    )
    (member,) = caches.describe_cache_clusters(CacheClusterId="a-001")["CacheClusters"]
    assert (member["EngineVersion"], member["CacheSubnetGroupName"]) == ("7.0.0", "a")
    caches.create_cache_cluster(CacheClusterId="b", CacheNodeType="cache.t3.micro")

    caches.delete_cache_cluster(CacheClusterId="b")
    caches.delete_replication_group(ReplicationGroupId="a")
    caches.delete_cache_subnet_group(**subnets)
    caches.delete_cache_parameter_group(**parameters)
    refused("CacheClusterNotFound", caches.describe_cache_clusters, CacheClusterId="b")
    assert caches.describe_replication_groups()["ReplicationGroups"] == []
    assert caches.describe_cache_subnet_groups()["CacheSubnetGroups"] == []
    refused("CacheParameterGroupNotFound", caches.describe_cache_parameter_groups, **parameters)


def test_a_work_group_without_tags_exists(lab: Lab) -> None:
    # Not by boto3, which may speak another protocol with Athena than moto and the AWS provider do.
    assert later_services.load("athena", "athena")
    athena = get_backend("athena")["123456789012"][lab.region]
    group = athena.create_work_group("logs", {}, "", None)
    assert group.configuration["PublishCloudWatchMetricsEnabled"]
    arn = group.arn
    assert (athena.list_tags_for_resource(arn), athena.list_tags_for_resource(f"{arn}2")) == ({"Tags": []}, None)


def test_a_missing_package_is_named(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "joserfc", None)
    assert "pip install joserfc" in refused("NotImplemented", lab.client("cognito-idp").list_user_pools, MaxResults=1)


@pytest.mark.parametrize(
    ("service", "code"), [("glue", "NotImplemented"), ("secretsmanager", "InternalError")], ids=["records", "acts"]
)
def test_a_crash_of_moto_is_not_retried_if_the_service_only_records(
    lab: Lab, monkeypatch: pytest.MonkeyPatch, service: str, code: str
) -> None:
    call = LISTINGS[service][1]
    getattr(lab.client(service), call)()
    monkeypatch.setattr(get_backend(service).backend, call, Mock(side_effect=IndexError("planted")))
    assert "IndexError: planted" in refused(code, getattr(lab.client(service), call))
