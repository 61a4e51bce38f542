"""Make what one deployment reports comparable with another, and keep secrets out of it."""

import hashlib
import re
from collections.abc import Iterable

from nomad_testkit.baseline.owners import without_owners
from nomad_testkit.baseline.record import Value
from nomad_testkit.redaction import HIDDEN, is_secret_name, redact

_RUN = r"\bnt-\d{8}-\w+"
UUID = r"\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b"
EC2_ID = r"\b(i|ami|vpc|subnet|sg|vol|eni|lt|fs)-[0-9a-f]{8,17}\b"
OTHER_AWS_ID = r"(?<=/)[0-9a-f]{16,32}\b|\b[a-z]+(-[a-z]+)?-[0-9a-f]{17}\b"
_OF_ONE_DEPLOYMENT = (
    (_RUN, "<run>"),
    (UUID, "<id>"),
    (EC2_ID, "<id>"),
    (r"\b(ip|ec2)(-\d{1,3}){4}(\.([a-z0-9-]+\.)?(ec2|compute)\.internal|\.[a-z0-9.-]+\.amazonaws\.com)?", "<host>"),
    (r"\b[a-z]{2}(-[a-z]+)+-\d[a-f]\b|\b[a-z]{3,4}\d-az\d\b", "<zone>"),
    (r"(?<![\w.])(?!0\.0\.0\.0|127\.0\.|169\.254\.)\d{1,3}(\.\d{1,3}){3}(?![\w.])", "<address>"),
    # What Terraform appends to a prefix, and times.
    (r"\d{18}[0-9a-f]{8}|\d{4}-\d\d-\d\d[T ]\d\d:\d\d[\d:.]*(Z|[+-]\d\d:?\d\d)?", "<time>"),
    # A part of a name from Terraform's random_id.
    (r"(?<=[_-])(?=[a-f]*\d)[0-9a-f]{6,}(?![A-Za-z0-9])|(?<![A-Za-z0-9])(?=[a-f]*\d)[0-9a-f]{6,}(?=[_-])", "<id>"),
)
_PLAIN = re.compile(r"(unix://|https?://|tcp://)?[\w<>*./:\[\]-]{0,120}", re.ASCII)
"""A word, path, address or URL that has no room for a login or a query."""
_OPAQUE = re.compile(r"[A-Za-z0-9]{24}")


def general(text: str, own_names: Iterable[str] = ()) -> str:
    """Replace what differs between deployments of one configuration; `own_names` are those of the host.

    >>> general("i-0123456789abcdef0 at 172.31.4.7:4646 in us-east-1b, web-7 at 127.0.0.1", ["web-7"])
    '<id> at <address>:4646 in <zone>, <host> at 127.0.0.1'
    >>> general("shop-214d2396-servers may open 262144 files")
    'shop-<id>-servers may open 262144 files'
    """
    for pattern, instead in _OF_ONE_DEPLOYMENT:
        text = re.sub(pattern, instead, text)
    for name in own_names:
        if re.search(r"\d", name):  # a name such as `nomad` is the same everywhere, and part of other words
            text = re.sub(rf"(?<![\w-]){re.escape(name)}(?![\w-])", "<host>", text)
    return text


def without_run_id(text: str) -> str:
    """Replace only the run's id, in a policy of the bundled modules. Its networks, dates and ids are the user's choice.

    >>> without_run_id("parameter/nt-20261231-a1b2c3/* from 10.0.0.0/16")
    'parameter/<run>/* from 10.0.0.0/16'
    """
    return re.sub(_RUN, "<run>", text)


def by_patterns(text: str) -> str:
    """Replace all that looks chosen, but for blocks of addresses. Release 0.7 has stored every policy in this form.

    >>> by_patterns("key/<id of aws_kms_key.a> at 10.0.3.7 in 10.0.0.0/16")
    'key/<id> at <address> in 10.0.0.0/16'
    """
    text = re.sub(r"\(hidden:\w+\)", HIDDEN, without_secret_suffixes(without_owners(text)))
    text = re.sub(OTHER_AWS_ID, "<id>", text)
    pieces = re.split(r"(\b\d{1,3}(?:\.\d{1,3}){3}/\d\d?\b)", text)
    pieces[::2] = map(general, pieces[::2])
    return "".join(pieces)


def without_secret_suffixes(text: str) -> str:
    """Replace the six characters that Secrets Manager appends to an ARN by the wildcard that policies use for them."""
    return re.sub(r"(:secret:[\w/+=.@<>-]+)-[A-Za-z0-9]{6}(?![\w/+=.@<*?-])", r"\1-??????", text)


def checksum(text: str, digits: int) -> str:
    """Return the beginning of a text's hash."""
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:digits]


def hidden(name: str, text: str) -> str:
    """Hide a value. Its one byte of checksum shows a change, and is too short to tell the value.

    >>> hidden("role", "web"), hidden("role", ""), hidden("api_token", "web")
    ('(hidden:4b)', '', '(hidden)')
    """
    if not text:
        return ""
    # Secrets are often generated for each deployment, so a change says nothing.
    if is_secret_name(name) or _OPAQUE.search(text) or redact(text) != text:
        return HIDDEN
    return f"(hidden:{checksum(text, 2)})"


def shown(name: str, text: str) -> str:
    """Return the value of a setting that holds no secret, unless its form has room for one.

    >>> shown("Address", "https://vault:8200"), shown("Address", "https://me:pw@vault")
    ('https://vault:8200', '(hidden)')
    """
    is_plain = _PLAIN.fullmatch(text) and not _OPAQUE.search(text) and redact(text) == text
    return text if is_plain and not is_secret_name(name) else hidden(name, text)


def safe_key(key: str) -> str:
    """Return a name that a team has chosen, unless it may be a secret that stands in the place of its name."""
    is_name = len(key) <= 200 and key.isprintable() and redact(key) == key
    # Long names of settings and metrics are letters alone.
    if is_name and not re.search(r"(?=[A-Za-z]*\d[A-Za-z]*\d)[A-Za-z0-9]{24}", key):
        return key
    return HIDDEN


def in_words(value: Value) -> str:
    """Return a value for a sentence.

    >>> [in_words(value) for value in (None, "", [], ["a", "b"], False, 8192)]
    ['empty', 'empty', 'empty', 'a, b', 'false', '8192']
    """
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, list):
        return ", ".join(map(str, value)) or "empty"
    if isinstance(value, str) and value.startswith("(hidden"):
        return "set"
    return "empty" if value in (None, "") else str(value)


def message_key(template: str) -> str:
    """Return the checksum that stands for an agent's message, since any word of it may be a secret; a key stays."""
    return template if re.fullmatch(r"message [0-9a-f]{4}", template) else f"message {checksum(template, 4)}"
