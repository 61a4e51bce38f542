"""Hide values with the name of a secret, in any common notation."""

import re

from nomad_testkit.redaction.formats import UUID
from nomad_testkit.redaction.tokens import is_reference
from nomad_testkit.redaction.words import HIDDEN, PLAIN, PROSE, words

_KEYS = (
    "api|access|private|secret|encryption|encrypt|gossip|signing|hmac|auth|master|shared|account|session|unseal"
    "|recovery"
)
_WORDS = (
    rf"secret|token|passw|passphrase|passcode|[a-z]pass\b|_pass\b|-pass\b|pwd|encrypt|credential|hmac"
    rf"|(?:{_KEYS})[_.\ -]?key|key_?material|licen[cs]e|initial_management|http_auth"
)
_NAME = re.compile(
    rf"""(?xi)
    (?<![\w.-]) (?P<name> (?P<option> --? )? [\w.-]{{0,60}}? (?:{_WORDS}) [\w.-]{{0,40}}
        (?(option)|(?:[ ](?:access[ ])?(?:id|key|token))?(?:[ ]\d)?) )
    (?: (?P<quote> \\*["'`] | &quot;|&\#34; )? [ \t]* (?P<sep> => | :=|[:=]=? | != ) [ \t]*
      | (?P<tag> > )
      | (?P<space> [ \t]+ ) )
    """
)
_ENDS = (
    *words(
        """
        secret token password passwd passphrase passcode secretid encrypt credential keymaterial pwd hmac
        initialmanagement httpauth consullicense nomadlicense vaultlicense
        dbpass userpass rootpass adminpass smtppass mysqlpass redispass sshpass
        """
    ),
    *(f"{kind}key" for kind in _KEYS.split("|")),
)
_QUALIFIERS = re.compile(r"(?:value|text|plain|plaintext|string|binary|data|base64|b64|new|old|current|previous|\d)+$")
_NOT_SECRET = re.compile(
    r"(?:next|pagination|continuation|idempotency|input|output|creation|lifecycleaction)token$|(?:http|max|min|num|prompt|completion|input|output)tokens$"
    r"|^(?:old)?pwd$|^nopassw|public|^ClientToken$|(?:^|_)clientrequesttoken$"
)
_PLURAL = re.compile(r"s$")
_TOKENS = re.compile(r"""(?i)(\btokens["']?\s*[:=]?\s*)\{(?=[^{}]*["'])[^{}]*\}""")
"""A block of tokens: the names inside do not look secret."""
_IN_BLOCK = re.compile(r"""[:=]\s*\\*["']([^"'\\]*)""")
_PAIR = re.compile(
    r"""(?i)(["']?(?:name|key|ParameterKey)["']?\s*[:=]\s*["']?(?P<name>[\w.-]+)["']?\s*,?\s*"""
    r"""["']?(?:value|ParameterValue)["']?\s*[:=]\s*)(?P<value>"(?:[^"\\\n]|\\.)*"|'[^'\n]*'|[^\s,}"']+)"""
)
"""A name and a value as two entries, as in a list of variables."""
_LOGIN = re.compile(r"""(?i)(\bauth"?[ \t]*[:=][ \t]*")[^":\s]{1,200}:[^"\n]{1,200}(?=")""")
"""A user and a password, as in Nomad's ``consul`` block."""

_UNQUOTED = (
    r"""(?:[^\s"'`<>,;&\\()\[\]{}]|[,;&](?!\s|$|["']?[\w.-]+["']?[=:])(?=\S)|[)\]}](?=[\w!@\#$%^*+/=-])|[(\[{](?=\S))"""
)
_BEFORE_QUOTE = r"(?:Secret(?:Str|Bytes)?\()?[bfruBFRU]{0,2}"
"""The prefix of a string in Python, perhaps inside our own wrapper or pydantic's."""
_VALUE = re.compile(
    rf"""(?x)
      (?P<escaped> (?P<slashes>\\+)["'] (?P<in_escaped>.*?) (?P=slashes)["'] )
    | (?P<entity> (?:&quot;|&\#34;) (?P<in_entity>.*?) (?:&quot;|&\#34;) )
    | {_BEFORE_QUOTE}"(?P<double> (?:[^"\\\n]|\\.)* ) (?:"|$|(?=\n))
    | {_BEFORE_QUOTE}'(?P<single> [^'\n]* ) (?:'|$|(?=\n))
    | (?P<list> \[ (?=[^\[\]]*["']) [^\[\]{{}}]* \] )
    | (?P<block> [|>][+-]?[ \t]*\n (?:[ \t]+[^\n]+(?:\n|$))+ )
    | (?P<bare> (?![(\[{{]) {_UNQUOTED}+ )
    """
)
_METAVAR = re.compile(r"^\[?(?:[A-Z]+[_-])*(?:TOKEN|KEY|PASSWORD|SECRET|UUID|VALUE|STRING|TEXT|ID|FILE|PATH|NAME)\]?$")
_PATH = re.compile(
    r"^(?:/(?:etc|run|opt|var|tmp|root|home|usr|srv|mnt|dev|proc|local|secrets|alloc)/|\.{1,2}/|~/|[A-Z]:\\|file://)"
)
_CALL = re.compile(r"^[A-Za-z_]\w*[(\[]")
_DOTTED = re.compile(r"^_*[A-Za-z]{2,}[a-z_]*(?:\.[A-Za-z_]+)+(?:[(\[].*)?$")
_WORDS_AFTER = re.compile(r"(?:[ \t]+[A-Za-z]+(?=[ \t.,;:!?]|$))+", re.MULTILINE)
_ARN = re.compile(r"\barn:[\w:*-]*\Z")
"""The text before the word "secret" in an ARN of AWS Secrets Manager."""
_HIDDEN_IN = (HIDDEN, "-----BEGIN ")
"""The beginnings of values that other rules have redacted."""
_UUID = re.compile(rf"""["'\[<(]?{UUID}\b""")


def is_secret_name(name: str) -> bool:
    """Return whether a variable, option or key has the name of a secret.

    >>> [is_secret_name(name) for name in ("gossip_key", "SecretAccessKey", "token_ttl", "password_file", "AccessorID")]
    [True, True, False, False, False]
    >>> is_secret_name("token-" + "1" * 100), is_secret_name("1" * 100 + "a")
    (True, False)
    """
    bare = re.sub(r"[^A-Za-z0-9]", "", name)
    squeezed = bare.lower()
    if _NOT_SECRET.search(squeezed) or _NOT_SECRET.search(bare):
        return False
    if re.search(r"(?i)pwd$", name) and not re.search(r"(?i)[a-z][_.-]pwd$|[a-z]Pwd$", name):
        return False
    shorter = _QUALIFIERS.sub("", squeezed)
    return any(form.endswith(_ENDS) for form in (squeezed, shorter, _PLURAL.sub("", squeezed)))


def hide_named_values(text: str) -> str:
    """Hide values with the name of a secret, in configurations, commands, URLs, API responses and logs.

    >>> hide_named_values('token = "b1gs33cr3t"; password: 1234, token_ttl = 30m, --gossip-key c2VjcmV0')
    'token = "(hidden)"; password: (hidden), token_ttl = 30m, --gossip-key (hidden)'
    """
    text = _TOKENS.sub(_block, text)
    text = _PAIR.sub(_pair, text)
    text = _LOGIN.sub(rf"\1{HIDDEN}", text)
    parts: list[str] = []
    position = 0
    for match in _NAME.finditer(text):
        if (
            match.start() < position
            or not is_secret_name(match["name"])
            or _ARN.search(text, max(0, match.start() - 80), match.start())
        ):
            continue
        value = _VALUE.match(text, match.end())
        instead = _hidden_value(text, match, value) if value is not None else None
        if value is not None and instead is not None:
            parts += [text[position : value.start()], instead]
            position = value.end()
    return "".join([*parts, text[position:]])


def _block(match: re.Match[str]) -> str:
    values = _IN_BLOCK.findall(match[0])
    return match[0] if set(values) <= {HIDDEN, ""} else f'{match[1]}{{"{HIDDEN}"}}'


def _pair(match: re.Match[str]) -> str:
    value = match["value"].strip("\"'")
    if not value or not is_secret_name(match["name"]) or is_reference(value) or _PATH.match(value):
        return match[0]
    return f'{match[1]}"{HIDDEN}"'


def _hidden_value(text: str, match: re.Match[str], found: re.Match[str]) -> str | None:
    """Return the replacement of a value, or None if it is not a secret."""
    kind = str(found.lastgroup)
    raw = found[0]
    if match["space"]:
        return _after_space(text, match, found)
    if match["tag"]:
        closed = text.startswith("</", found.end())
        return HIDDEN if kind == "bare" and closed and not is_reference(raw) else None
    if match["sep"] in ("==", "!=") and kind == "bare":
        return None
    if kind in ("double", "single", "escaped", "in_escaped", "entity", "in_entity"):
        return _quoted(match["name"], found)
    if kind == "list":
        return None if HIDDEN in raw else f'["{HIDDEN}"]'
    if kind == "block":
        indent = re.match(r"[|>][+-]?[ \t]*\n([ \t]+)", raw)
        if HIDDEN in raw or indent is None:
            return None
        ending = "\n" if raw.endswith("\n") else ""
        return f"{indent[0]}{HIDDEN}{ending}"
    if not _is_value(match["name"], raw, text[found.end() :], spaced=match["sep"] == ":" or " " in match[0]):
        return None
    return f'"{HIDDEN}"' if match["quote"] in ('"', "'") else HIDDEN


def _quoted(name: str, found: re.Match[str]) -> str | None:
    groups = ("in_escaped", "in_entity", "double", "single")
    group = next(one for one in groups if found[one] is not None)
    value = found[group]
    low = value.lower()
    if not value or is_harmless(value) or low in ("true", "false", "null", "none"):
        return None
    if _PLURAL.search(name) and value.isdigit():
        return None
    if sum(word in PROSE for word in low.split()) > 1:
        return None  # a sentence about a secret
    if not found[0].endswith(('"', "'", ";")) and re.match(r"[\s,;:)}\]]", value):
        return None  # a closing quote
    begin, end = found.start(group) - found.start(), found.end(group) - found.start()
    return found[0][:begin] + HIDDEN + found[0][end:]


def is_harmless(value: str) -> bool:
    """Return whether a value is a placeholder, a path, or redacted already."""
    return is_reference(value) or _PATH.match(value) is not None or value.startswith(_HIDDEN_IN)


def _is_value(name: str, value: str, after: str, *, spaced: bool) -> bool:
    """Return whether an unquoted word is a value, rather than a type, an expression or part of a sentence."""
    word = value.rstrip(".:!?").lower()
    if is_harmless(value) or word in PLAIN or _METAVAR.match(value):
        return False
    if spaced and (_is_prose(name, word, after) or _is_next_field(value, after)):
        return False
    if _is_code(name, value, spaced=spaced):
        return False
    return not (_PLURAL.search(name.lower()) and value.isdigit() and len(value) <= 6)


def _is_prose(name: str, word: str, after: str) -> bool:
    """Return whether a word begins a sentence, rather than a pass phrase."""
    others = _WORDS_AFTER.match(after)
    if others is None:
        return False
    if word in PROSE:
        return True
    is_password = re.search(r"(?i)pass", name) is not None
    return word.isalpha() and (not is_password or not PROSE.isdisjoint(others[0].split()))


def _is_next_field(value: str, after: str) -> bool:
    """Return whether a word such as ``error=`` begins a field of a log line. Base64 may end alike, before a quote."""
    opens_a_string = re.match(r'\\*"[\w(\[/]', after) is not None
    return value in ("error=", "err=") or (opens_a_string and re.fullmatch(r"[a-z_]{2,20}=", value) is not None)


def _is_code(name: str, value: str, *, spaced: bool) -> bool:
    """Return whether an unquoted word is an expression or a name, as in a traceback's source code."""
    if value.startswith("$"):
        variable = value[1:].strip("{}")
        return variable.isidentifier() and is_secret_name(variable)
    if value.endswith(":") or (spaced and re.match(r"[a-z_]{2,}=[^=]", value)):
        return True  # the next name
    if _DOTTED.match(value):
        return any(is_secret_name(part) for part in re.split(r"\W", value)) or "(" in value or "[" in value or spaced
    if _CALL.match(value) and (spaced or value.endswith(("(", "["))):
        return True
    own = re.sub(r"\W|_", "", name).lower().endswith(re.sub(r"\W|_", "", value).lower())
    is_name = re.fullmatch(r"_*[a-z]+(?:_[a-z]+)+|(?:[A-Z][a-z]+){1,4}", value) is not None
    return value.isidentifier() and (own or (is_name and is_secret_name(value)))


def _after_space(text: str, match: re.Match[str], found: re.Match[str]) -> str | None:
    """Return the replacement of a word after a name: it is a secret only after an option, or if it is a UUID."""
    kind, raw = str(found.lastgroup), found[0]
    if match["option"]:
        if kind in ("double", "single"):
            return _quoted(match["name"], found)
        if kind != "bare" or raw == "#" or raw.startswith(("-", "|", "=")):
            return None
        return HIDDEN if _is_value(match["name"], raw, text[found.end() :], spaced=True) else None
    uuid = _UUID.match(text, found.start())
    if uuid is None:
        return None
    return found[0].replace(uuid[0].lstrip("\"'[<("), HIDDEN)
