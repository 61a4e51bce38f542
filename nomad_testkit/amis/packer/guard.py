"""Refuse what a Packer template would do outside its build instance, unless the user consents.

Only what is known to be safe passes. The settings are those of the builder amazon-ebs:
https://developer.hashicorp.com/packer/integrations/hashicorp/amazon/latest/components/builder/ebs
"""

import os
import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass

from nomad_testkit.amis.packer.outline import Build, Outline, Step
from nomad_testkit.amis.packer.values import Values
from nomad_testkit.errors import UsageError
from nomad_testkit.hcl.blocks import UNKNOWN

AS_IT_IS = "packer-template"
"""The consent to build a template without reading or changing it."""
EBS = "amazon-ebs"
AMI_BUILDERS = (EBS, "amazon-ebssurrogate", "amazon-instance", "amazon-chroot")
WITHHELD = {
    "ami_name": "ami_name",
    "force_deregister": "force_deregister",
    "force_delete_snapshot": "force_delete_snapshot",
    # Production may look its AMI up by tag, and newer plugins put run_tags on the AMI too.
    **{key: f"{one}s" for one in ("tag", "run_tag", "snapshot_tag") for key in (one, f"{one}s")},
}
"""The settings that a build leaves out, and the consent that keeps each."""
SAFE = frozenset(
    """type name region max_retries aws_polling decode_authorization_messages insecure_skip_tls_verify
    skip_metadata_api_check skip_credential_validation skip_region_validation skip_profile_validation skip_create_ami
    skip_ami_run_tags ami_description ami_virtualization_type ami_block_device_mappings ena_support sriov_support
    imds_support deprecate_at encrypt_boot kms_key_id region_kms_key_ids snapshot_copy_duration_minutes
    source_ami source_ami_filter instance_type iam_instance_profile user_data user_data_file metadata_options
    shutdown_behavior launch_block_device_mappings no_ephemeral ebs_optimized run_volume_tag run_volume_tags
    disable_stop_instance enable_nitro_enclave enable_t2_unlimited enable_unlimited_credits
    capacity_reservation_preference capacity_reservation_id capacity_reservation_group_arn
    license_specifications placement tenancy availability_zone associate_public_ip_address
    vpc_id vpc_filter subnet_id subnet_filter security_group_id security_group_ids security_group_filter
    temporary_security_group_source_cidrs temporary_security_group_source_public_ip
    spot_allocation_strategy spot_instance_types spot_price_auto_product spot_tag spot_tags fleet_tag fleet_tags
    block_duration_minutes communicator pause_before_connecting pause_before_ssm session_manager_port
    windows_password_timeout temporary_key_pair_name temporary_key_pair_type temporary_key_pair_bits""".split()  # noqa: SIM905
)
"""tests/hosts/ami/test_safe_settings.py builds with each."""
_OF_COMMUNICATOR = re.compile(r"(ssh|winrm)_\w+")
"""These are safe too, unless they have a reason."""
_ELSEWHERE = "may reach another account than the one that was checked"
_CREDENTIALS = ("access_key", "secret_key", "token", "profile", "shared_credentials_file", "mfa_code")
ACCESS = (*_CREDENTIALS, "assume_role", "vault_aws_engine", "custom_endpoint_ec2")
_REASONS = {
    **dict.fromkeys(ACCESS, _ELSEWHERE),
    **dict.fromkeys(("ami_users", "ami_groups", "ami_org_arns", "ami_ou_arns"), "shares the untested AMI"),
    **dict.fromkeys(("snapshot_users", "snapshot_groups"), "shares the snapshots of the untested AMI"),
    **dict.fromkeys(("ami_regions", "skip_save_build_region"), "copies the untested AMI to other regions"),
    **dict.fromkeys(
        ("spot_price", "fast_launch", "temporary_iam_instance_profile_policy_document"),
        "creates resources that a sweep may not find",
    ),
    **dict.fromkeys(("ssh_host", "winrm_host"), "runs the provisioners on another host"),
    "ssh_remote_tunnels": "lets the build instance reach this machine's network",
    "deregistration_protection": "keeps the teardown from deleting the AMI",
}
_IN_ENVIRONMENT = {
    "access_key": "AWS_ACCESS_KEY_ID",
    "secret_key": "AWS_SECRET_ACCESS_KEY",
    "token": "AWS_SESSION_TOKEN",
    "profile": "AWS_PROFILE",
}
_SAFE_STEPS = {
    "provisioner": r"shell|file|breakpoint|powershell|windows-(shell|restart)"
    r"|ansible-local|chef-solo|(puppet|salt)-masterless",
    "post-processor": r"manifest|checksum",
    "data source": r"amazon-(ami|parameterstore|secretsmanager)|hcp-packer-(artifact|image|iteration|version)|null",
}


@dataclass(frozen=True, slots=True)
class Refusal:
    """One thing that stops a build."""

    place: str
    what: str
    consent: str = ""
    """The name that allows it; empty if `what` has the remedy."""


def is_outside(builder: str, key: str) -> bool:
    """Return whether a builder's setting needs consent. Another builder than amazon-ebs needs consent itself."""
    is_known = key in WITHHELD or key in SAFE or _OF_COMMUNICATOR.fullmatch(key)
    return key in _REASONS or (builder == EBS and not is_known)


def refusals(
    outline: Outline, builds: Sequence[Build], values: Values, *, region: str, endpoint_url: str | None
) -> Iterator[Refusal]:
    """Yield what acts outside the build instance if these builds run, with or without consent."""

    def is_moot(key: str, value: object) -> bool:
        """Whether a setting is empty, or says what the run uses anyway. The copy leaves it out in either case."""
        same = {name: os.environ.get(variable) for name, variable in _IN_ENVIRONMENT.items()}
        same |= {"ami_regions": region, "custom_endpoint_ec2": endpoint_url}
        return all(text == same.get(key) for text in values.texts(value))

    for line in outline.unread:
        place, _, reason = line.partition(": ")
        yield Refusal(place, f"{reason}, so the template cannot be checked", AS_IT_IS)
    for step in outline.loaded:
        yield from _of_step(step, values)
        if step.kind == "data source" and step.type.startswith("amazon-") and step.block:
            for key, place in step.block.keys().items():
                if key in ACCESS and not is_moot(key, step.block.value(key)):
                    yield Refusal(place, f"{key} {_ELSEWHERE}", key)
    for build in builds:
        place = build.blocks[0].place
        if build.type != EBS:
            yield Refusal(place, f"the builder {build.type} creates resources that a sweep may not find", build.type)
        if build.type.startswith("amazon-"):
            for key, where in build.keys().items():
                if is_outside(build.type, key) and not is_moot(key, build.value(key)):
                    yield Refusal(where, f"{key} {_REASONS.get(key, 'is not known to be safe')}", key)
            if any("snapshot_id" in block.text("ami_block_device_mappings").lower() for block in build.blocks):
                what = "snapshot_id puts an existing snapshot into the AMI, with which it would be deleted"
                yield Refusal(build.keys()["ami_block_device_mappings"], what, "snapshot_id")
            for other in set(values.texts(build.value("region"))) - {region, UNKNOWN}:
                what = f"found the region {other}, expected {region}; --nomad-region {other} builds there"
                yield Refusal(build.keys()["region"], what)
        for step in build.steps:
            only = values.texts(step.block.value("only")) if step.block else []
            if not only or UNKNOWN in only or any(build.may_match(name) for name in only):
                yield from _of_step(step, values)


def _of_step(step: Step, values: Values) -> Iterator[Refusal]:
    if step.kind == "plugin" and step.block:
        wanted = step.block.value(step.type)
        if not (isinstance(wanted, dict) and re.fullmatch(r"github\.com/hashicorp/[\w-]+", str(wanted.get("source")))):
            yield Refusal(step.place, f"the third-party plugin {step.type} runs on this machine", step.type)
    elif step.kind not in _SAFE_STEPS or not re.fullmatch(_SAFE_STEPS[step.kind], step.type):
        yield Refusal(step.place, f"the {step.kind} {step.type} can act outside the build instance", step.type)
    elif step.type == "file" and step.block:
        direction = set(values.texts(step.block.value("direction")))
        if direction - {"upload"} or "direction" in step.block.text("override"):
            yield Refusal(step.place, "the provisioner file can overwrite files on this machine", "download")


def refuse(template: object, found: Iterable[Refusal], allowed: Collection[str]) -> None:
    """Raise UsageError with all refusals that lack consent."""
    left = [one for one in dict.fromkeys(found) if one.consent not in allowed]
    if not left:
        return
    # A computed type is no name that the option takes.
    names = {one: one.consent if re.fullmatch(r"[\w-]*", one.consent) else AS_IT_IS for one in left}
    lines = []
    for one, name in names.items():
        consent = f" (consent: {name})" if name else ""
        lines.append(f"  - {one.place}: {one.what}{consent}")
    lines.append("Nothing has been created.")
    if needed := set(filter(None, names.values())):
        lines[-1] += f" Remove these, or give --nomad-allow-outside {','.join(sorted({*needed, *allowed}))}"
    if AS_IT_IS in needed:
        lines.append(f"With {AS_IT_IS}, the template is built as it is: unchecked, and with its own AMI name and tags")
    raise UsageError("\n".join([f"{template} is not safe to build in an AWS account:", *lines]))
