"""Programs that bring their own certificates trust the cloud like all others on a host."""

import io
import tarfile
from importlib.metadata import distribution

from support.labs.ec2_box import Box

PACKAGES = ("boto3", "botocore", "certifi", "jmespath", "python-dateutil", "s3transfer", "six", "urllib3")
DATA = ("endpoints.json", "partitions.json", "_retry.json", "sdk-default-configuration.json", "sts")
ASK = """\
import boto3, botocore.exceptions, certifi
assert certifi.where().startswith("/opt/pypi/")
try:
    boto3.client("sts", "us-east-1", aws_access_key_id="x", aws_secret_access_key="x").get_caller_identity()
except botocore.exceptions.ClientError as error:
    print(error.response["Error"]["Code"])
except botocore.exceptions.SSLError:
    print("untrusted")
"""


def packages_from_pypi() -> bytes:
    """Pack boto3 and what it needs, without the services that nobody asks here."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz") as archive:
        for package in PACKAGES:
            for file in distribution(package).files or ():
                service = file.parts[2] if file.parts[:2] == ("botocore", "data") else ""
                if ".." not in file.parts and file.suffix != ".pyc" and (not service or service.startswith(DATA)):
                    archive.add(file.locate(), str(file))
    return packed.getvalue()


def test_boto3_from_pypi_trusts_the_cloud(box: Box) -> None:
    box.run("mkdir -p /opt/pypi")
    box.ssh.put(packages_from_pypi(), "/opt/pypi.tar.gz", sudo=True)
    box.ssh.put(ASK, "/opt/ask.py", sudo=True)
    ask = "PYTHONPATH=/opt/pypi python3 -B /opt/ask.py"
    box.run("tar -xzf /opt/pypi.tar.gz -C /opt/pypi")
    by_user, by_sudo = (box.ssh.run(ask, sudo=sudo).stdout for sudo in (False, True))
    by_unit = box.run(f"systemd-run --quiet --pipe --wait sh -c '{ask}'")
    assert [by_user, by_sudo, by_unit] == ["InvalidClientTokenId\n"] * 3
    assert box.run(f"env --unset=REQUESTS_CA_BUNDLE {ask}") == "untrusted\n"
