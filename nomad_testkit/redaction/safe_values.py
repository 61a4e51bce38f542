"""The forms of names and values that may be printed. A value also needs a setting that is known to hold no secret."""

import re

from nomad_testkit.redaction import HIDDEN

Lines = list[tuple[str, str]]
"""Each line of a file as it may be shown, with the text that it stands for."""

_WORD = r"(?:[a-z]{1,20}|[A-Z]{1,16}|[A-Z][a-z]{1,15}|(?i:ipv[46]|ip6tables|ec2|s3|exec2|v\d))"
_NAME = re.compile(rf"{_WORD}(?:[_.-]{_WORD}){{0,7}}")
_PLAIN = re.compile(
    r"""(?xa) (unix://|file:|append:|[-.~]{0,2}) / [\w./%*-]*        # a path
    | [\w/-]+ \. (pem|crt|key|hcl|json)
    | ((https?|tcp|grpc)://)? [\w.<>*~%-]* (:\d{1,5})? /?           # a word, a number, or a URL without user and path
    | [\da-f:.\[\]]{2,47} (/\d{1,3})?                               # an IP address or a network
    | [\w.@%-]+ \. (service|socket|target|mount)
    | \{\{ \ * Get[A-Za-z]+ [\w\ |"`\\./^$*-]* \}\} (:\d{1,5})?     # a template of go-sockaddr
    """
)
_OPAQUE = re.compile(r"[A-Za-z0-9]{24}|[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}")
_JOIN_KEYS = ("provider", "region", "tag_key", "tag_value", "addr_type", "service")


def name(text: str) -> str:
    """Return the name of a setting if it consists of words.

    >>> name("data_dir"), name("NOMAD_TOKEN"), name("hunter2")
    ('data_dir', 'NOMAD_TOKEN', '(hidden)')
    """
    return text if _NAME.fullmatch(text) else HIDDEN


def value(text: str) -> str:
    """Return the value of a harmless setting, unless its form has room for a credential.

    >>> value("https://vault:8200"), value("https://me:pw@vault"), value("provider=aws secret_access_key=x")
    ('https://vault:8200', '(hidden)', 'provider=aws secret_access_key=(hidden)')
    """
    # go-discover has its own quoting, so a quoted value may continue in the next word.
    if text.startswith("provider=") and not re.search(r"""["'\\]""", text):
        pairs = (word.partition("=") for word in text.split())
        return " ".join(
            f"{name(key)}={_plain(given) if key in _JOIN_KEYS else HIDDEN}" if sign else HIDDEN
            for key, sign, given in pairs
        )
    return _plain(text)


def _plain(text: str) -> str:
    is_plain = len(text) <= 200 and all(_PLAIN.fullmatch(part) for part in text.split(","))
    return text if is_plain and not _OPAQUE.search(text) else HIDDEN
