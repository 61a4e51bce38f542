"""The options that make a project's cluster as small as it can be."""

from nomad_testkit.examples.example import Example
from nomad_testkit.settings import Settings


def smallest(example: Example | None, settings: Settings) -> list[str]:
    """Return the options for one host in each group whose size is a variable; empty if none has more."""
    options = []
    for setting in ("servers", "clients") if example else ():
        assert example is not None
        for name in example.size_variables(f"nomad_{setting}"):
            if name is None or str(example.variables.get(name)) in ("0", "1"):
                continue
            # Both ways to set a size have to agree.
            options.append(f"--nomad-var={name}=1")
            if getattr(settings, setting) is not None:
                options.append(f"--nomad-{setting}=1")
    return options
