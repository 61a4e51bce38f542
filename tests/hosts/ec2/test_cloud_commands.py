"""`nomad-testkit cloud`: an embedded EC2 for tools that know nothing of this project."""

import json
import subprocess

from nomad_testkit.ec2.control import DESCRIPTION
from nomad_testkit.ec2.indices import STATE, claimed, lock_indices

SCRIPT = """
set -e
eval "$(nomad-testkit cloud up)"
trap 'nomad-testkit cloud down' EXIT
python - <<END
import boto3
ec2 = boto3.client("ec2")
image = ec2.describe_images(Owners=["self"])["Images"][0]["ImageId"]
ec2.run_instances(ImageId=image, InstanceType="t3.micro", MinCount=1, MaxCount=1)
END
nomad-testkit cloud run env AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=true python -c '
import boto3
ec2 = boto3.client("ec2")
print(ec2.meta.endpoint_url, len(ec2.describe_instances()["Reservations"]))
'
nomad-testkit cloud run sh -c 'exit 3' || echo "status $?"
# A program is ended with a `cloud run` that is killed.
nomad-testkit cloud run sleep 4321.5 &
timeout 60 sh -c 'until pgrep -f "^sleep 4321.5"; do sleep 0.1; done' >&2
kill -KILL $!
timeout 30 sh -c 'while pgrep -f "^sleep 4321.5"; do sleep 0.1; done' >&2 || { pkill -f "^sleep 4321.5"; exit 1; }
nomad-testkit cloud list --json
"""


def test_a_cloud_stays_up_for_any_tool_until_it_is_ended() -> None:
    done = subprocess.run(["bash", "-c", SCRIPT], capture_output=True, text=True, check=True)
    asked, status, rest = done.stdout.split("\n", 2)
    assert (asked, status) == ("https://ec2.us-east-1.amazonaws.com 1", "status 3")
    listed, ended = json.JSONDecoder().raw_decode(rest)
    clouds = {cloud["cloud"]: cloud for cloud in listed["clouds"]}
    name = rest[ended:].split()[0]
    (instance,) = clouds[name]["instances"]
    assert f"ending {name}, which contains instance {instance}\n" in done.stderr
    folder, key = STATE / name, clouds[name]["variables"]["AWS_ACCESS_KEY_ID"]
    with lock_indices():  # another suite's cloud may have taken the folder's name
        assert claimed(folder) or not folder.exists()
        assert not any(key in path.read_text() for path in folder.glob(DESCRIPTION))
