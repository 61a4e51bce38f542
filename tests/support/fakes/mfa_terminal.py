"""A profile with MFA, the role that it assumes, and a terminal whose user enters a code at every prompt."""

import json
import os
import pty
from collections.abc import Mapping, Sequence
from pathlib import Path

from support.fakes.aws_user import ACCOUNT
from support.labs.api_lab import Lab

ROLE = f"arn:aws:iam::{ACCOUNT}:role/deployer"
PROFILE = f"""
[profile admin]
role_arn = {ROLE}
source_profile = base
mfa_serial = arn:aws:iam::{ACCOUNT}:mfa/bob
[profile base]
aws_access_key_id = AKIAIOSFODNN7EXAMPLE
aws_secret_access_key = nobodys
"""


def create_role(lab: Lab) -> None:
    """Create the role, which may do everything."""
    everyone = {"Effect": "Allow", "Principal": {"AWS": ACCOUNT}, "Action": "sts:AssumeRole"}
    everything = {"Effect": "Allow", "Action": "*", "Resource": "*"}
    trust, policy = (json.dumps({"Version": "2012-10-17", "Statement": [one]}) for one in (everyone, everything))
    lab.iam.create_role(RoleName="deployer", AssumeRolePolicyDocument=trust)
    lab.iam.put_role_policy(RoleName="deployer", PolicyName="all", PolicyDocument=policy)


def with_mfa_code(
    command: Sequence[str], code: str, *, environ: Mapping[str, str] = os.environ, cwd: Path | None = None
) -> tuple[int, str, int]:
    """Run a command on a new terminal, and return its exit status, its output and the number of prompts."""
    process, terminal = pty.fork()
    if process == 0:
        os.chdir(cwd or Path.cwd())
        os.execve(command[0], list(command), environ)
    seen, answered = b"", 0
    try:
        while True:
            try:
                data = os.read(terminal, 4096)
            except OSError:  # the process has ended
                break
            seen += data
            if seen.count(b"MFA code for") > answered:
                answered += 1
                os.write(terminal, code.encode() + b"\n")
    finally:
        _, status = os.waitpid(process, 0)
        os.close(terminal)
    return os.waitstatus_to_exitcode(status), seen.decode(), answered
