"""Hide secrets by their form or context: AWS keys, tokens, passwords in URLs."""

import re

from nomad_testkit.redaction.formats import OUTPUT, UUID, formats
from nomad_testkit.redaction.words import ALREADY_HIDDEN, HIDDEN

_FORMS = re.compile(f"(?<![A-Za-z0-9_/+.-])(?:{'|'.join(formats(OUTPUT).values())})")
_HASH = re.compile(r"(?<![\w$])\$(?:1|2[abxy]|5|6|y|gy|7|argon2(?:id|i|d))\$[A-Za-z0-9./$=,*+-]{20,}")
"""A password hash (crypt(5))."""
_BESIDE_A_KEY_ID = re.compile(
    r"((?:AKIA|ASIA)[A-Z0-9]{16}[\s,;:|/\"'=]{1,12}(?:[\w.-]{1,24}[\s,:=\"']{1,4})?)(?-i:[A-Za-z0-9+/]{40})(?![A-Za-z0-9+/=])"
)
"""A secret access key after its key's id, as in a CSV file."""
_URL = re.compile(
    r"""((?<![a-zA-Z0-9+.-])[a-zA-Z][a-zA-Z0-9+.-]{0,30}://[^\s/:@"'<>?#]*:)([^\s/"'<>?#]+)(?=@(?!sha\d+:))"""
)
_TOKEN_IN_URL = re.compile(
    r"((?<![a-zA-Z0-9+.-])[a-zA-Z][a-zA-Z0-9+.-]{0,30}://)(?=[^\s/:@]*\d)([A-Za-z0-9_.-]{20,})(?=@(?!sha\d+:))"
)
_AUTHORIZATION = re.compile(
    r"""(?i)(\bauthorization["'\\]*[ \t]*[:=][ \t]*["'\\]*(?:(?:bearer|basic|token|digest|negotiate|apikey)[ \t]+)?)"""
    r"""(?!AWS4-HMAC|bearer\b|basic\b)([^\s"'\\,;]{2,})"""
)
_BEARER = re.compile(
    r"(\b(?i:bearer|basic)[ \t]+[\"']?)(?=[A-Za-z0-9._~+/-]*[0-9])([A-Za-z0-9._~+/-]{6,}=*(?:\.{3}|…)?)(?!=)"
)
_SIGNATURE = re.compile(
    r"(?i)(X-Amz-(?:Signature|Security-Token)(?:=|%3D|\"?: ?\"?)"
    r"|\bAWS4-HMAC-SHA256[^\n]{1,300}?\bSignature=)([\w%+/=-]+)"
)
_XML = re.compile(r"(<(?:SecretAccessKey|SessionToken|SecretString|KeyMaterial)>)([^<]+)(?=</)")
"""Secrets in AWS's responses, which boto3 logs at the level DEBUG."""
_OPTIONS = (
    re.compile(
        r"(\b(?:curl|wget|http|https)\b[^\n]{0,300}?[ \t](?:-u|--user|--proxy-user)[ =]*[\"']?[\w.@-]+:)([^\s\"']+)"
    ),
    re.compile(r"(\blogin[ \t]+\S+\s+(?:account[ \t]+\S+\s+)?password[ \t]+)(\S+)"),
    re.compile(r"(\bset-agent-token\b(?:[ \t]+-\S+)*[ \t]+[a-z_]+[ \t]+[\"']?)([^\s\"']+)"),
    re.compile(r"(\b(?:mysql|mariadb)\w*\b[^\n]{0,200}?[ \t]-p)([^\s\"'-][^\s\"']*)"),
    re.compile(r"(\b[Pp]assword[ \t]+(?:is|was)[ \t]+[\"']?)(?=[^\s\"']*\d)(?=[^\s\"']*[A-Za-z])([^\s\"',]{6,})"),
    re.compile(r"((?<![\w.-])pass[\"']?[ \t]*[:=][ \t]*[\"']?)(?=\S*\d)(?=\S*[A-Za-z])([^\s\"',}]{4,})"),
    re.compile(
        r"(\b(?:docker|podman|helm registry)[ \t]+login\b[^\n]{0,200}?[ \t]-p[ \t]*[\"']?)([^\s\"'$-][^\s\"']*)"
    ),
    re.compile(r"(\bredis-cli\b[^\n]{0,200}?[ \t]-a[ \t]+[\"']?)([^\s\"'$-][^\s\"']*)"),
    re.compile(r"(\b(?:requirepass|masterauth)[ \t]+[\"']?)([^\s\"'$=-][^\s\"']*)"),
    re.compile(r"(?i)(\b(?:(?:with|login|encrypted)[ \t]+password|identified[ \t]+by)[ \t]+\\?')([^'\\\n]+)"),
    re.compile(
        r"(\bhtpasswd(?:[ \t]+-\w+)*?[ \t]+-\w*b\w*(?:[ \t]+[^\s|;&>]+){1,6}[ \t]+[\"']?)([^\s\"'$|;&>][^\s\"']*)"
    ),
    re.compile(r"(\bsshpass[ \t]+-p[ \t]*[\"']?)([^\s\"']+)"),
    re.compile(r"(\becho[ \t]+[\"']?[\w.-]+:)([^\s\"']+)(?=[\"']?[ \t]*\|[ \t]*(?:sudo[ \t]+)?chpasswd)"),
)
"""Passwords without a name on command lines and in sentences."""
_KEYS = re.compile(
    r"(?i)(?:\b(?:invalid|unexpected|unknown|unsupported|duplicate) (?:config(?:uration)? )?(?:key|field|argument)s?:? "
    r"|\btokens?(?=[.\[]))[^\s,]+(?:, ?[^\s,]+)*"
)
"""The keys that a parser rejects, and keys below ``tokens``: somebody may have swapped a secret and its name."""
_AS_KEY = re.compile(rf"{UUID}|(?<![A-Za-z0-9+/])(?:[A-Za-z0-9+/]{{43}}=|[A-Za-z0-9+/]{{22}}==)")
"""A token or a gossip key. Elsewhere the same form is the id of a node, an allocation or an evaluation."""


def hide_tokens(text: str) -> str:
    """Hide text that has the form of a secret.

    >>> hide_tokens("AKIAIOSFODNN7EXAMPLE calls http://ops:hunter2@db with Bearer 5f3cd0b2")
    '(hidden) calls http://ops:(hidden)@db with Bearer (hidden)'
    """
    text = _BESIDE_A_KEY_ID.sub(rf"\1{HIDDEN}", text)
    for pattern in (_AUTHORIZATION, _BEARER, _SIGNATURE, _URL, _TOKEN_IN_URL, _XML, *_OPTIONS):
        text = pattern.sub(_second, text)
    text = _KEYS.sub(lambda keys: _AS_KEY.sub(HIDDEN, keys[0]), text)
    return _HASH.sub(HIDDEN, _FORMS.sub(HIDDEN, text))


def _second(match: re.Match[str]) -> str:
    return match[0] if is_reference(match[2]) else match[1] + HIDDEN


_REFERENCE = re.compile(
    r"""(?x)^(?:
    \$\{.* | \$\(.* | \$[A-Z_][A-Z0-9_]*\}? | \{\{.* | %\(?\w+\)?s? | <[\w .-]+>? | \{\w*\}
    | (?:var|local|data|module|each|self|args|os|env|config|settings|cfg|options)\.[\w.\[\]"']+
    )$"""
)
"""A placeholder in a template, shell script or program."""


def is_reference(value: str) -> bool:
    """Return whether a value is a placeholder or already hidden."""
    return bool(_REFERENCE.match(value) or ALREADY_HIDDEN.match(value))
