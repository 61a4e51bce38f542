"""EC2 Instance Connect: let a public key in for one minute.

On AWS sshd asks the metadata service for the key; here it is in authorized_keys, so that any image's sshd accepts it.
"""

import json
import re
import uuid
from typing import Any

from moto.core.exceptions import JsonRESTError
from moto.ec2.models import ec2_backends
from moto.ec2instanceconnect.responses import Ec2InstanceConnectResponse

from nomad_testkit.errors import TestkitError
from nomad_testkit.files.scripts import script, with_variables

_SECONDS = 60
_TIMEOUT = 10.0  # seconds that the host may take to store the key
_KEY = re.compile(r"ssh-(?:rsa|ed25519) [A-Za-z0-9+/=]+(?: [^\n]*)?\n?")


def _send_ssh_public_key(response: Any) -> str:
    """Answer SendSSHPublicKey."""
    name, user, key = (str(response._get_param(each)) for each in ("InstanceId", "InstanceOSUser", "SSHPublicKey"))
    ec2: Any = ec2_backends[response.current_account][response.region]
    instance = ec2.get_instance_by_id(name)
    if instance is None or instance.state != "running":
        raise JsonRESTError("EC2InstanceNotFoundException", f"Instance {name} is not running")
    if not _KEY.fullmatch(key):
        raise JsonRESTError("InvalidArgsException", "SSHPublicKey: expected one key of the type ssh-ed25519 or ssh-rsa")
    mark = f"instance-connect-{uuid.uuid4()}"
    values = {"user": user, "key": " ".join(key.split()[:2]), "mark": mark, "seconds": str(_SECONDS)}
    command = with_variables(script(__file__, "ec2_instance_connect.sh"), **values)
    try:
        stored = ec2.hardware.machines.run(name, command, timeout=_TIMEOUT)
    except TestkitError as error:
        raise JsonRESTError("ServiceException", str(error)) from error
    if stored.status:
        raise JsonRESTError("InvalidArgsException", f"InstanceOSUser: {name} has no user {user!r}")
    return json.dumps({"RequestId": mark, "Success": True})


Ec2InstanceConnectResponse.send_ssh_public_key = _send_ssh_public_key
