"""References such as ``${attr.kernel.name}`` in jobs, and what a wrong one was meant to be."""

import re

# The valid beginnings of a reference in a constraint (Nomad's documentation of node variables).
_ROOTS = ("attr", "meta", "node", "env", "device")
_REFERENCE = re.compile(r"\$\{(\w+)(\.[^}]+)\}")


def meant_attributes(text: str) -> str:
    """Suggest the attributes that were probably meant by invalid references in a constraint or a message.

    >>> meant_attributes('unsupported attribute "${kernel.name}"')
    ' (did you mean ${attr.kernel.name}?)'
    """
    meant = [f"{root}{rest}" for root, rest in _REFERENCE.findall(text) if root not in _ROOTS]
    return "".join(f" (did you mean ${{attr.{name}}}?)" for name in meant)
