"""What a finding of the audit is about, as values. Its sentence may change; these say whether it is the same one."""

from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass, fields, replace
from typing import Any


@dataclass(frozen=True, order=True, slots=True)
class Subject:
    """A rule fills in what tells its findings apart."""

    agent: str = ""
    setting: str = ""
    """A key of the agent's reported configuration, or a directive of its unit."""
    unit: str = ""
    path: str = ""
    name: str = ""
    """That of anything else, such as a driver or a token."""
    sender: str = ""
    """The group of hosts that opens a connection."""
    receiver: str = ""
    protocol: str = ""
    port: int = 0

    def with_names(self, change: Callable[[str], str]) -> Subject:
        """Change the values that a host has supplied."""
        setting, unit, path, name = map(change, (self.setting, self.unit, self.path, self.name))
        return replace(self, setting=setting, unit=unit, path=path, name=name)

    def describe(self) -> dict[str, Any]:
        """Return the values that it has, as JSON types."""
        return {name: value for name, value in asdict(self).items() if value}

    @classmethod
    def from_description(cls, values: Mapping[str, Any]) -> Subject:
        """Read the result of `describe`, without the fields of later releases. Raise TypeError or ValueError."""
        texts = {one.name: str(values[one.name]) for one in fields(cls) if one.name in values and one.name != "port"}
        return cls(**texts, port=int(values.get("port", 0)))
