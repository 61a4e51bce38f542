"""The permissions that calls to S3 and to the services that are loaded later need: actions, resources, their policies.

https://docs.aws.amazon.com/service-authorization/latest/reference/reference_policies_actions-resources-contextkeys.html
"""

import base64
import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any

from moto.backends import get_backend

from nomad_testkit.ec2.api.iam_permissions import Context, request_tags, resource_tags, tags_of
from nomad_testkit.ec2.api.policies import ANY, UNKNOWN, AccessRequest

_PREFIXES = {"monitoring": "cloudwatch", "tagging": "tag"}
"""The services whose actions have another prefix than their signatures."""
_RESOURCES: Mapping[str, Mapping[str, str]] = {
    "secretsmanager": dict.fromkeys(("SecretId", "SecretIdList", "Name"), "secret:{}"),
    "kms": dict.fromkeys(("KeyId", "TargetKeyId", "SourceKeyId", "DestinationKeyId"), "key/{}") | {"AliasName": "{}"},
    "ssm": dict.fromkeys(("Name", "Names", "Path"), "parameter/{}"),
    "logs": dict.fromkeys(("logGroupName", "logGroupIdentifier"), "log-group:{}"),
    "sqs": dict.fromkeys(("QueueUrl", "QueueName"), "{}"),
    "sns": dict.fromkeys(("TopicArn", "TargetArn", "ResourceArn", "Name"), "{}"),
    "dynamodb": dict.fromkeys(("TableName", "RequestItems", "ResourceArn"), "table/{}"),
    "ecr": dict.fromkeys(("repositoryName", "repositoryNames", "resourceArn"), "repository/{}"),
    "acm": {"CertificateArn": "{}"},
}
"""The parameters that name resources, with the last part of their ARNs. A call with none of them needs ``*``."""
_SECRET_REFERENCE = "/aws/reference/secretsmanager/"  # noqa: S105
_TRANSACTED = {"Put": "PutItem", "Get": "GetItem", "Update": "UpdateItem", "Delete": "DeleteItem"}
_KEY_ID = 36  # bytes at the start of moto's ciphertexts


class ServicePermissions:
    """The permissions for calls to one account and region."""

    def __init__(self, account: str, region: str) -> None:
        self._account, self._region = account, region

    def for_s3(self, action: str, resource: str, response: Any, context: Context) -> AccessRequest:
        """Return the permission for a call to S3, with the policy of its bucket."""
        name = resource.partition(":::")[2].partition("/")[0]
        policy = getattr(get_backend("s3")[self._account]["aws"].buckets.get(name), "policy", None)
        keys = {
            f"s3:{key}": (values[0],) for key, values in response.querystring.items() if key in ("prefix", "delimiter")
        }
        keys |= {f"s3:{key.lower()}": (value,) for key, value in response.headers if key.lower().startswith("x-amz-")}
        return AccessRequest(action, resource, {**keys, **context}, policy=policy and policy.decode())

    def for_call(self, service: str, call: str, response: Any, context: Context) -> Iterator[AccessRequest]:
        """Yield the permissions that a call to any other service than EC2, Auto Scaling, IAM, STS and S3 needs."""
        params = _parameters(response)
        if service == "sqs":
            call = call.removesuffix("Batch")
        action = f"{_PREFIXES.get(service, service)}:{call}"
        context = {**context, **_condition_keys(service, params)}
        if action in ("ssm:SendCommand", "ec2-instance-connect:SendSSHPublicKey"):
            yield from self._on_instances(action, params, context)
        elif action.startswith("dynamodb:Transact"):
            for item in params.get("TransactItems") or ():
                for kind, one in item.items():
                    table = self._arn(service, "table/{}", str(one.get("TableName")))
                    yield AccessRequest(f"dynamodb:{_TRANSACTED.get(kind, 'ConditionCheckItem')}", table, context)
        elif service not in _RESOURCES or (service == "ssm" and "Parameter" not in call):
            own = re.compile(rf"arn:[\w-]+:{re.escape(action.partition(':')[0])}:")
            named = (value for value in params.values() if isinstance(value, str) and own.match(value))
            yield AccessRequest(action, next(named, UNKNOWN), context)
        else:
            yield from self._on_named(service, action, params, context)

    def _on_named(
        self, service: str, action: str, params: Mapping[str, Any], context: Context
    ) -> Iterator[AccessRequest]:
        named = [(form, str(name)) for key, form in _RESOURCES[service].items() for name in _list(params.get(key))]
        if service == "kms" and (blob := params.get("CiphertextBlob")) and not params.get("KeyId"):
            raw = blob if isinstance(blob, bytes) else base64.b64decode(blob)
            named.append(("key/{}", raw[:_KEY_ID].decode(errors="replace")))
        if not named or action == "secretsmanager:BatchGetSecretValue":
            yield AccessRequest(action, ANY, context)
            action = action.replace("BatchGetSecretValue", "GetSecretValue")
            if params.get("Filters") and action == "secretsmanager:GetSecretValue":
                yield AccessRequest(action, ANY, context)
        for form, name in named:
            if service == "secretsmanager":
                yield from self._on_secret(action, name, context)
            elif service == "ssm":
                yield from self._on_parameter(action, name, bool(params.get("WithDecryption")), context)
            elif service == "kms" and form != "{}":
                yield self._on_key(action, name, context)
            elif service == "logs":
                group = self._arn(service, form, name).removesuffix(":*")
                stream = params.get("logStreamName")
                request = self._tagged(service, action, group, context)
                yield replace(request, resource=f"{group}:log-stream:{stream or ''}", alias=None if stream else group)
            elif service == "sqs":
                queue = name.rpartition("/")[2]
                policy = getattr(self._backend(service).queues.get(queue), "policy", None)
                yield self._tagged(service, action, self._arn(service, form, queue), context, policy)
            else:
                request = self._tagged(service, action, self._arn(service, form, name), context)
                index = params.get("IndexName") if service == "dynamodb" else None
                yield replace(request, resource=f"{request.resource}/index/{index}") if index else request

    def _on_secret(self, action: str, name: str, context: Context) -> Iterator[AccessRequest]:
        secret = self._backend("secretsmanager").secrets.get(name)
        if secret is None:  # the ARN of a secret ends with six random characters
            yield AccessRequest(action, self._arn("secretsmanager", "secret:{}-000000", name), context)
            return
        yield self._tagged("secretsmanager", action, secret.arn, context, getattr(secret, "policy", None))
        if action == "secretsmanager:GetSecretValue":
            yield from self._decrypting("secretsmanager", secret.kms_key_id, "SecretARN", secret.arn, context)

    def _on_parameter(self, action: str, name: str, decrypt: bool, context: Context) -> Iterator[AccessRequest]:
        # A version or a label may follow a colon.
        name = name.partition(":parameter")[2] or name
        name = name.partition(":")[0]
        arn = self._arn("ssm", "parameter/{}", name.strip("/"))
        if name.startswith("/aws/service/"):
            arn = arn.replace(f":{self._account}:", "::", 1)
        request = self._tagged("ssm", action, arn, context)
        yield replace(request, alias=f"{arn}/") if action.endswith("ByPath") else request
        if name.startswith(_SECRET_REFERENCE):
            yield from self._on_secret("secretsmanager:GetSecretValue", name.removeprefix(_SECRET_REFERENCE), context)
        elif decrypt and (parameter := self._backend("ssm").get_parameter(name)):
            yield from self._decrypting("ssm", parameter.keyid, "PARAMETER_ARN", arn, context)

    def _decrypting(
        self, service: str, key_id: str | None, label: str, arn: str, context: Context
    ) -> Iterator[AccessRequest]:
        """Yield the permission to decrypt with a customer's key; the keys that AWS manages need none."""
        key = self._key(key_id) if key_id else None
        if key is not None and not any(alias.startswith("alias/aws/") for alias in key.aliases):
            through = {
                "kms:ViaService": (f"{service}.{self._region}.amazonaws.com",),
                f"kms:EncryptionContext:{label}": (arn,),
            }
            yield self._on_key("kms:Decrypt", key.id, {**context, **through})

    def _key(self, name: str) -> Any:
        kms = self._backend("kms")
        alias = kms.get_alias_name(name)
        return kms.keys.get(kms.get_key_id_from_alias(alias) if alias.startswith("alias/") else kms.get_key_id(name))

    def _on_key(self, action: str, name: str, context: Context) -> AccessRequest:
        key = self._key(name)
        if key is None:
            return AccessRequest(action, self._arn("kms", "key/{}", name), context)
        context = {**context, "kms:ResourceAliases": tuple(key.aliases), "kms:CallerAccount": (self._account,)}
        return self._tagged("kms", action, key.arn, context, key.policy)

    def _on_instances(self, action: str, params: Mapping[str, Any], context: Context) -> Iterator[AccessRequest]:
        if document := params.get("DocumentName"):
            yield AccessRequest(action, f"arn:aws:ssm:{self._region}::document/{document}", context)
        context = {**context, "ec2:osuser": (str(params.get("InstanceOSUser")),)}
        names = _list(params.get("InstanceIds") or params.get("InstanceId"))
        for name in names:
            instance = self._backend("ec2").get_instance_by_id(name)
            tags = tags_of(instance.get_tags()) if instance else {}
            keys = {**context, **resource_tags("ec2", tags), **resource_tags("ssm", tags)}
            yield AccessRequest(action, self._arn("ec2", "instance/{}", name), keys)
        if params.get("Targets") or not names:
            yield AccessRequest(action, UNKNOWN, context)

    def _tagged(self, service: str, action: str, arn: str, context: Context, policy: Any = None) -> AccessRequest:
        """Return the request for a resource, with its tags as condition keys."""
        resources: Any = getattr(self._backend(service), "iter_tagged_resources", tuple)()
        tags: Mapping[str, str] = next((one.tags for one in resources if one.arn.removesuffix(":*") == arn), {})
        document = json.dumps(policy) if isinstance(policy, Mapping) else policy
        return AccessRequest(action, arn, {**context, **resource_tags(service, tags)}, policy=document or None)

    def _backend(self, service: str) -> Any:
        return get_backend(service)[self._account][self._region]

    def _arn(self, service: str, form: str, name: str) -> str:
        if name.startswith("arn:"):
            return name
        return f"arn:aws:{service}:{self._region}:{self._account}:{form.format(name)}"


def _parameters(response: Any) -> Mapping[str, Any]:
    """Return the parameters of a call; some of moto's services parse them, and the others read the body."""
    if response.automated_parameter_parsing:
        return {**response.uri_match, **getattr(response, "params", {})}
    try:
        body = json.loads(response.body or "{}")
    except ValueError:
        body = {}
    query = {name: values[0] for name, values in response.querystring.items() if isinstance(values, list) and values}
    return {**response.uri_match, **(body if isinstance(body, dict) else {}), **query}


def _condition_keys(service: str, params: Mapping[str, Any]) -> dict[str, tuple[str, ...]]:
    keys = request_tags(tags_of(params.get("Tags") or params.get("tags"))) if service != "kms" else {}
    if service == "kms":
        keys |= {f"kms:EncryptionContext:{key}": (text,) for key, text in params.get("EncryptionContext", {}).items()}
    elif service == "secretsmanager":
        keys["secretsmanager:VersionStage"] = (str(params.get("VersionStage") or "AWSCURRENT"),)
    elif service == "monitoring" and "Namespace" in params:
        keys["cloudwatch:namespace"] = (str(params["Namespace"]),)
    return keys


def _list(value: Any) -> list[Any]:
    """List the names in a parameter, which may be one name, a list, or a mapping with names as its keys."""
    return [] if not value else [value] if isinstance(value, str) else list(value)
