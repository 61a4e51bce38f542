"""What instances find in their metadata, made of moto's objects: a tree of folders and leaves for each of them."""

import base64
import json
from datetime import timedelta
from functools import partial
from typing import Any

from moto.core.utils import utcnow

from nomad_testkit.ec2.imds.identity import pkcs7, signature
from nomad_testkit.ec2.machines.spec import InstanceView, Tree
from nomad_testkit.ec2.vpc.names import private_hostname, public_hostname

_CREDENTIALS_VALID = timedelta(hours=6)
_CREDENTIALS_RENEWED = timedelta(hours=1)
"""An instance gets new credentials this long before the old ones expire."""
_TIME = "%Y-%m-%dT%H:%M:%SZ"


class Metadata:
    """Describes the instances of one account and region."""

    def __init__(self, account: str, region: str, ec2: Any, iam: Any, sts: Any) -> None:
        self._account, self._region = account, region
        self._ec2, self._iam, self._sts = ec2, iam, sts

    def is_current(self, view: InstanceView) -> bool:
        """Whether the credentials in a view, if it has any, need no renewal yet."""
        return view.credentials_end is None or view.credentials_end - utcnow() > _CREDENTIALS_RENEWED

    def view(self, instance: Any, reservation_id: str, target_state: str | None) -> InstanceView:
        """Describe an instance as it is now; `target_state` is what its auto scaling group wants it to reach."""
        document = self._identity_document(instance)
        identity = {
            "document": document,
            "pkcs7": partial(pkcs7, document),
            "rsa2048": partial(pkcs7, document),
            "signature": partial(signature, document),
        }
        metadata = self._metadata(instance, reservation_id)
        if target_state is not None:
            metadata["autoscaling"] = {"target-lifecycle-state": target_state}
        if iam := self._profile(instance):
            metadata["iam"] = iam
        root: dict[str, Any] = {"dynamic": {"instance-identity": identity}, "meta-data": metadata}
        if instance.user_data is not None and (user_data := base64.b64decode(str(instance.user_data))):
            root["user-data"] = user_data
        options = instance.metadata_options
        return InstanceView(
            instance_id=instance.id,
            private_ip=instance.private_ip,
            hostname=instance.private_dns_name,
            public_hostname=metadata.get("public-hostname"),
            tree={"": "\n".join(sorted(root)), **root},
            credentials_end=instance.credentials.expiration if iam else None,
            metadata_enabled=options.http_endpoint != "disabled",
            token_required=options.http_tokens == "required",
            hop_limit=options.http_put_response_hop_limit,
        )

    def _metadata(self, instance: Any, reservation_id: str) -> dict[str, Any]:
        nic, root = instance.nics[0], instance.root_device_name
        volumes = [name for name in instance.block_device_mapping if name != root]
        tree: dict[str, Any] = {
            "ami-id": instance.image_id,
            "ami-launch-index": str(instance.ami_launch_index),
            "ami-manifest-path": "(unknown)",
            "block-device-mapping": {
                "ami": root.removeprefix("/dev/"),
                **{f"ebs{number}": name.removeprefix("/dev/") for number, name in enumerate(volumes, 1)},
                "root": root,
            },
            "events": {"maintenance": {"history": "[]", "scheduled": "[]"}},
            "hostname": instance.private_dns_name,
            "instance-action": "none",
            "instance-id": instance.id,
            "instance-life-cycle": instance.lifecycle or "on-demand",
            "instance-type": instance.instance_type,
            "local-hostname": instance.private_dns_name,
            "local-ipv4": nic.private_ip_address,
            "mac": nic.mac_address,
            "network": {
                "interfaces": {"macs": {eni.mac_address: self._interface(eni, n) for n, eni in instance.nics.items()}}
            },
            "placement": {
                "availability-zone": nic.subnet.availability_zone,
                "availability-zone-id": nic.subnet.availability_zone_id,
                "region": self._region,
            },
            "profile": "default-hvm",
            "reservation-id": reservation_id,
            "security-groups": "\n".join(group.name for group in nic.group_set),
            "services": {"domain": "amazonaws.com", "partition": "aws"},
            "system": "nitro",
        }
        if instance.interruption is not None:
            announced, end = (f"{time:{_TIME}}" for time in instance.interruption)
            action = json.dumps({"action": "terminate", "time": end})
            tree["spot"] = {"instance-action": action, "termination-time": end}
            tree["events"]["recommendations"] = {"rebalance": json.dumps({"noticeTime": announced})}
        if nic.public_ip:
            tree["public-ipv4"] = nic.public_ip
            tree["public-hostname"] = public_hostname(nic.public_ip, self._region)
        if key := self._ec2.key_pairs.get(instance.key_name):
            kind, material, *_ = key.material_public.decode().split()
            tree["public-keys"] = {"": f"0={key.key_name}", "0": {"openssh-key": f"{kind} {material} {key.key_name}"}}
        if instance.metadata_options.instance_metadata_tags == "enabled":
            tree["tags"] = {"instance": {tag["key"]: tag["value"] for tag in instance.get_tags()}}
        return tree

    def _interface(self, nic: Any, index: int) -> Tree:
        block = self._ec2.get_vpc(nic.subnet.vpc_id).cidr_block
        interface = {
            "device-number": str(index),
            "interface-id": nic.id,
            "local-hostname": private_hostname(nic.private_ip_address, self._region),
            "local-ipv4s": nic.private_ip_address,
            "mac": nic.mac_address,
            "owner-id": self._account,
            "security-group-ids": "\n".join(group.id for group in nic.group_set),
            "security-groups": "\n".join(group.name for group in nic.group_set),
            "subnet-id": nic.subnet.id,
            "subnet-ipv4-cidr-block": nic.subnet.cidr_block,
            "vpc-id": nic.subnet.vpc_id,
            "vpc-ipv4-cidr-block": block,
            "vpc-ipv4-cidr-blocks": block,
        }
        if not nic.public_ip:
            return interface
        return {
            **interface,
            "public-hostname": public_hostname(nic.public_ip, self._region),
            "public-ipv4s": nic.public_ip,
            "ipv4-associations": {nic.public_ip: nic.private_ip_address},
        }

    def _profile(self, instance: Any) -> Tree | None:
        """Return the instance profile with credentials for its role; None without a role."""
        arn = (instance.iam_instance_profile or {}).get("Arn")
        profile = next((each for each in self._iam.instance_profiles.values() if each.arn == arn), None)
        if profile is None or not profile.roles:
            return None
        role = profile.roles[0]
        held = instance.credentials
        if held is None or held.role_arn != role.arn or held.expiration - utcnow() <= _CREDENTIALS_RENEWED:
            instance.credentials = held = self._sts.assume_role(
                region_name=self._region,
                role_session_name=instance.id,
                role_arn=role.arn,
                policy="",
                duration=int(_CREDENTIALS_VALID.total_seconds()),
                external_id="",
            )
        done = {"Code": "Success", "LastUpdated": f"{held.expiration - _CREDENTIALS_VALID:{_TIME}}"}
        info = {**done, "InstanceProfileArn": arn, "InstanceProfileId": profile.id}
        secret = {
            **done,
            "Type": "AWS-HMAC",
            "AccessKeyId": held.access_key_id,
            "SecretAccessKey": held.secret_access_key,
            "Token": held.session_token,
            "Expiration": f"{held.expiration:{_TIME}}",
        }
        return {
            "info": json.dumps(info, indent=2),
            "security-credentials": {role.name: json.dumps(secret, indent=2)},
        }

    def _identity_document(self, instance: Any) -> str:
        subnet = instance.nics[0].subnet
        document = {
            "accountId": self._account,
            "architecture": instance.architecture,
            "availabilityZone": subnet.availability_zone,
            "billingProducts": None,
            "devpayProductCodes": None,
            "marketplaceProductCodes": None,
            "imageId": instance.image_id,
            "instanceId": instance.id,
            "instanceType": instance.instance_type,
            "kernelId": None,
            "pendingTime": f"{instance.launch_time:{_TIME}}",
            "privateIp": instance.private_ip,
            "ramdiskId": None,
            "region": self._region,
            "version": "2017-09-30",
        }
        return json.dumps(document, indent=2)
