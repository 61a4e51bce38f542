"""Packer itself builds on the embedded EC2 with each setting that the guard calls safe. Settings share builds."""

import shlex
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from nomad_testkit import Settings
from nomad_testkit.amis.build import built
from nomad_testkit.amis.packer.guard import EBS, SAFE, is_outside
from nomad_testkit.downloads.architecture import machine_architecture
from nomad_testkit.errors import PackerError
from nomad_testkit.hcl.blocks import Block
from nomad_testkit.targets import Target, open_target

pytestmark = pytest.mark.usefixtures("unrestricted")

KEY = "arn:aws:kms:us-east-1:111122223333:key/1234abcd-12ab-34cd-56ef-1234567890ab"
USUAL = {
    "region": 'region = "us-east-1"',
    "instance_type": 'instance_type = "t3.small"',
    "ssh_username": 'ssh_username = "admin"',
    "source_ami_filter": """source_ami_filter {
        owners      = ["136693071363"]
        filters     = { name = "debian-12-*" }
        most_recent = true
    }""",
}
BUILDS = {
    "the public address": "temporary_security_group_source_public_ip = true",
    "the API": """
        max_retries                   = 3
        decode_authorization_messages = true
        insecure_skip_tls_verify      = true
        skip_metadata_api_check       = true
        skip_credential_validation    = true
        skip_region_validation        = true
        skip_profile_validation       = true
        iam_instance_profile          = "packer"
        aws_polling {
            delay_seconds = 1
            max_attempts  = 300
        }""",
    "the AMI": """
        ami_description         = "Ours"
        ami_virtualization_type = "hvm"
        ena_support             = true
        sriov_support           = true
        deprecate_at            = "2099-01-01T00:00:00Z"
        skip_create_ami         = true
        ami_block_device_mappings {
            device_name = "/dev/sdg"
            volume_size = 1
        }
        launch_block_device_mappings {
            device_name           = "/dev/xvda"
            volume_size           = 20
            volume_type           = "gp3"
            delete_on_termination = true
        }""",
    "encryption": f"""
        encrypt_boot       = true
        ami_regions        = ["us-east-1"]
        kms_key_id         = "{KEY}"
        region_kms_key_ids = {{ "us-east-1" = "{KEY}" }}""",
    "the instance": """
        user_data                       = "#!/bin/sh\\ntrue"
        shutdown_behavior               = "terminate"
        no_ephemeral                    = true
        ebs_optimized                   = true
        run_volume_tags                 = { Team = "platform" }
        enable_unlimited_credits        = true
        capacity_reservation_preference = "none"
        tenancy                         = "default"
        availability_zone               = "us-east-1b"
        associate_public_ip_address     = true
        metadata_options {
            http_endpoint               = "enabled"
            http_tokens                 = "required"
            http_put_response_hop_limit = 2
        }
        run_volume_tag {
            name  = "Role"
            value = "builder"
        }""",
    "an instance that stops itself": """
        disable_stop_instance = true
        user_data_file        = "${path.root}/user-data"
        enable_t2_unlimited   = true
        instance_type         = "t2.small" """,
    "a reservation": """
        instance_type           = "m5.xlarge"
        enable_nitro_enclave    = true
        capacity_reservation_id = "cr-0123456789abcdef0"
        placement {
            tenancy = "default"
        }
        license_specifications {
            license_configuration_request {
                license_configuration_arn = "arn:aws:license-manager:us-east-1:111122223333:license-configuration:lic-0"
            }
        }""",
    "ids of the team's account": """
        source_ami                     = "ami-09730698a875f6abd"
        vpc_id                         = "vpc-0123456789abcdef0"
        subnet_id                      = "subnet-0123456789abcdef0"
        security_group_ids             = ["sg-0123456789abcdef0"]
        ssh_keypair_name               = "team"
        ssh_private_key_file           = "team.pem"
        ssh_certificate_file           = "team-cert.pub"
        ssh_agent_auth                 = true
        capacity_reservation_group_arn = "arn:aws:resource-groups:us-east-1:111122223333:group/builds" """,
    "one security group": """
        security_group_id    = "sg-0123456789abcdef0"
        ssh_interface        = "session_manager"
        pause_before_ssm     = "1s"
        session_manager_port = 8022""",
    "filters": """
        vpc_filter {
            filters = { isDefault = "true" }
        }
        subnet_filter {
            filters   = { "tag:Class" = "build" }
            most_free = true
        }
        security_group_filter {
            filters = { "tag:Class" = "packer" }
        }""",
    "spot instances": """
        spot_instance_types     = ["t3.small"]
        spot_price              = "0.05"
        spot_price_auto_product = "Linux/UNIX"
        block_duration_minutes  = 60
        spot_tags               = { Team = "platform" }
        fleet_tags              = { Team = "platform" }
        spot_tag {
            key   = "Role"
            value = "builder"
        }
        fleet_tag {
            key   = "Role"
            value = "builder"
        }""",
    "SSH": """
        communicator                          = "ssh"
        temporary_security_group_source_cidrs = ["0.0.0.0/0"]
        temporary_key_pair_name               = "packer-ours"
        temporary_key_pair_type               = "ed25519"
        pause_before_connecting               = "1s"
        ssh_port                              = 22
        ssh_pty                               = true
        ssh_timeout                           = "5m"
        ssh_handshake_attempts                = 30
        ssh_ciphers                           = ["aes256-ctr"]
        ssh_key_exchange_algorithms           = ["curve25519-sha256@libssh.org"]
        ssh_clear_authorized_keys             = true
        ssh_disable_agent_forwarding          = true
        ssh_file_transfer_method              = "sftp"
        ssh_keep_alive_interval               = "5s"
        ssh_read_write_timeout                = "5m" """,
    "a bastion": """
        temporary_key_pair_type      = "rsa"
        temporary_key_pair_bits      = 4096
        ssh_bastion_host             = "bastion.invalid"
        ssh_bastion_port             = 2222
        ssh_bastion_username         = "ops"
        ssh_bastion_private_key_file = "bastion.pem"
        winrm_username               = "Administrator"
        windows_password_timeout     = "1m" """,
    "a proxy": """
        ssh_proxy_host     = "proxy.invalid"
        ssh_proxy_port     = 1080
        ssh_proxy_username = "ops" """,
}
ONLY_IN_JSON = {"type", "name"}
NEWER_THAN_PACKER = {
    "imds_support": '"v2.0"',
    "skip_ami_run_tags": "true",
    "snapshot_copy_duration_minutes": "15",
    "spot_allocation_strategy": '"lowest-price"',
}
"""These need a separate amazon plugin, and are untested."""
REPLACING = {"source_ami": "source_ami_filter", "spot_instance_types": "instance_type"}


def keys_of(text: str) -> set[str]:
    return set(Block.parse(f"{text}\n", "a.pkr.hcl", is_json=False, unique=True).keys())


def template(folder: Path, text: str) -> Path:
    """Write a template with some settings, and with the usual ones that these do not replace."""
    given = keys_of(text)
    given |= {REPLACING[key] for key in given & REPLACING.keys()}
    body = "\n".join([*(line for key, line in USUAL.items() if key not in given), text])
    stop = "sudo systemd-run --on-active=1 --timer-property=AccuracySec=1 systemctl poweroff"
    command = stop if "disable_stop_instance" in given else "true"
    steps = f'provisioner "shell" {{\ninline = ["{command}"]\n}}'
    (folder / "user-data").write_text("#!/bin/sh\ntrue\n")
    (file := folder / "a.pkr.hcl").write_text(
        f'source "amazon-ebs" "a" {{\nami_name = "a-{{{{timestamp}}}}"\n{body}\n}}\n'
        f'build {{\nsources = ["source.amazon-ebs.a"]\n{steps}\n}}\n'
    )
    return file


@pytest.fixture(scope="module")
def settings() -> Settings:
    return replace(Settings.load(options={"nomad_source_mirror": "off"}), source_stand_in=True)


@pytest.fixture(scope="module")
def target(settings: Settings) -> Iterator[Target]:
    with open_target(settings, progress=print) as opened:
        yield opened


def test_no_safe_setting_is_left_out() -> None:
    used = {key for text in BUILDS.values() for key in keys_of(text)}
    assert SAFE - used - USUAL.keys() == ONLY_IN_JSON | NEWER_THAN_PACKER.keys()
    assert {key for key in used if is_outside(EBS, key)} == {"ami_regions", "spot_price"}  # safe ones need these


@pytest.mark.parametrize("name", BUILDS)
def test_it_builds(name: str, settings: Settings, target: Target, tmp_path: Path) -> None:
    with built(settings, target=target, progress=print, template=template(tmp_path, BUILDS[name])) as made:
        (image,) = target.client("ec2").describe_images(ImageIds=[made.ami_id])["Images"]
    assert image["State"] == "available"


@pytest.mark.parametrize(("key", "value"), NEWER_THAN_PACKER.items())
def test_what_is_untested_is_unknown_to_this_packer(
    key: str, value: str, settings: Settings, target: Target, tmp_path: Path
) -> None:
    file = template(tmp_path, f"{key} = {value}")
    with pytest.raises(PackerError, match=key), built(settings, target=target, progress=print, template=file):
        pass


def test_a_build_gets_the_ami_of_a_vendors_parameter(settings: Settings, target: Target, tmp_path: Path) -> None:
    """This Packer has no data source for parameters, so a wrapper sends its request before the real Packer starts."""
    from support.labs.own_packer import get_packer

    parameter = f"/aws/service/canonical/ubuntu/server/24.04/stable/current/{machine_architecture()}/hvm/ebs-gp3/ami-id"
    call = f"boto3.client('ssm', 'us-east-1').get_parameter(Name={parameter!r})"
    request = f"import boto3; print({call}['Parameter']['Value'])"
    (wrapper := tmp_path / "packer").write_text(
        f'#!/bin/sh -e\n[ "$1" != build ] || PKR_VAR_ami=$({shlex.join([sys.executable, "-c", request])})\n'
        f'export PKR_VAR_ami\nexec {shlex.quote(str(get_packer()))} "$@"\n'
    )
    wrapper.chmod(0o755)
    file = template(tmp_path, 'source_ami = var.ami\nssh_username = "ubuntu"')
    file.write_text('variable "ami" {\ndefault = "ami-00000000"\n}\n' + file.read_text())
    lines: list[str] = []
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", str(tmp_path), prepend=":")
        with built(settings, target=target, progress=lines.append, template=file):
            pass
    (stand_in,) = [line for line in lines if "stands in for" in line]
    assert f"with the login ubuntu, stands in for the AMI of the parameter {parameter}" in stand_in
