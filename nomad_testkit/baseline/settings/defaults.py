"""The known defaults of the agents and the kernel.

A setting that is removed needs none: the agent reports what has taken its place. These show that a value which the team
has written is the default, and they judge a baseline that does not say what the team had set.
"""

import re
import tomllib
from functools import cache

from nomad_testkit.agents.time_spans import seconds
from nomad_testkit.baseline.record import Facts, Value
from nomad_testkit.baseline.wording import in_words
from nomad_testkit.files.scripts import script

SYSCTL = "sysctl"
_DURATION = re.compile(r"(\d+(\.\d+)?(ms|s|m|h))+")


def is_default(program: str, key: str, value: Value) -> bool:
    """Return whether a value is known to be the default of Nomad, Consul or SYSCTL.

    >>> is_default("nomad", "Client.MaxKillTimeout", "0m30s"), is_default(SYSCTL, "vm.swappiness", 1)
    (True, False)
    """
    default = _defaults().get(program, {}).get(re.sub(r"\.0(?=\.)", "", key))
    return default is not None and is_equal(value, default)


def is_equal(one: Value, other: Value) -> bool:
    """Return whether two values differ at most in their notation."""
    if _DURATION.fullmatch(str(one)) and _DURATION.fullmatch(str(other)):
        return seconds(str(one)) == seconds(str(other))
    return one == other or (type(one) is not type(other) and in_words(one) == in_words(other))


@cache
def _defaults() -> dict[str, Facts]:
    return tomllib.loads(script(__file__, "defaults.toml"))
