"""How to log in to the hosts of a run; stored with the run's secrets."""

import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, fields
from typing import Any

lazy from nomad_testkit import targets
lazy from nomad_testkit.targets import as_target
lazy from nomad_testkit.targets.base import Target


@dataclass(frozen=True)
class Login:
    """The keys, users and jump hosts of one run."""

    run_id: str
    target: Mapping[str, Any]
    """The target's description."""
    own_key: str
    """The file of the run's key, which EC2 Instance Connect sends to hosts."""
    keys: Mapping[str, str] = field(default_factory=dict)
    """By group and by instance id, the file of the private key; empty without a key pair, or with an unknown one."""
    users: Mapping[str, str] = field(default_factory=dict)
    """By AMI, the user that its name suggests."""
    only_user: str = ""
    """The user that the settings name; no other is tried."""
    bastions: Sequence[str] = ()
    """The groups whose hosts are not part of the cluster, the likeliest jump host first."""
    jump_host: str = ""
    """The jump host that the settings name, as a destination of the user's own `ssh`."""
    opened: Target | None = field(default=None, repr=False, compare=False)
    """The target, in the process that deploys."""

    def to_json(self) -> str:
        """Serialize it; keys are only named."""
        return json.dumps({name: getattr(self, name) for name in _STORED})

    @classmethod
    def from_json(cls, text: str) -> Login:
        """Parse the result of `to_json`, also that of a later release."""
        return cls(**{name: value for name, value in json.loads(text).items() if name in _STORED})

    @property
    def warden_pid(self) -> int:
        """The process of the embedded EC2; 0 on AWS."""
        return int(self.target.get("warden_pid", 0))

    @contextmanager
    def api(self) -> Iterator[Target]:
        """Yield the target. Raise TestkitError if it cannot be attached to."""
        if self.opened is not None:
            yield self.opened
            return
        with targets.attach_target(self.target, any_release=True) as target:
            yield as_target(target)


_STORED = tuple(one.name for one in fields(Login) if one.name != "opened")
