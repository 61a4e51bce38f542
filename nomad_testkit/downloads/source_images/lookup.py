"""A request for an AMI, as a client sends it to EC2 or Systems Manager."""

import re
import warnings
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields
from typing import Any

AMAZON_LINUX, CANONICAL, DEBIAN = "137112412989", "099720109477", "136693071363"
AMAZON = (AMAZON_LINUX, CANONICAL, DEBIAN)
"""The accounts whose images belong to the owner `amazon` too."""
ALIASES = {"amazon": AMAZON_LINUX, "aws-marketplace": "679593333241"}
"""An account for each alias of an owner."""
ANY_DIGIT = "#"
"""Stands for an unknown digit in a name; EC2 allows it in no real one."""
_ARCHITECTURES = {"x86_64": "x86_64|amd64", "arm64": "arm64|aarch64"}
_WILDCARD = re.compile(r"\\.|.", re.DOTALL)


@dataclass(frozen=True, slots=True)
class Lookup:
    """One lookup: by owners and filters, by id, or by a public parameter.

    >>> print(Lookup(owners=("amazon",), names=("al2023-ami-*",)))
    the lookup of an AMI with name al2023-ami-*; owners amazon
    """

    owners: tuple[str, ...] = ()
    names: tuple[str, ...] = ()
    """Patterns with EC2's wildcards, of which one has to match."""
    parameter: str = ""
    image_id: str = ""
    architecture: str = ""
    """As EC2 names it; empty for any."""
    regexes: tuple[str, ...] = ()
    """Terraform's `name_regex`."""
    others: tuple[str, ...] = ()
    """Each other filter as text; only the cloud evaluates them."""

    @classmethod
    def of_request(
        cls, owners: Sequence[str], filters: Mapping[str, Sequence[str]], ids: Sequence[str], regexes: Sequence[str]
    ) -> Lookup:
        """Return the lookup of a call of DescribeImages."""
        rest = dict(filters)
        by_filter = [*rest.pop("owner-id", ()), *rest.pop("owner-alias", ())]
        named = [*ids, *rest.pop("image-id", ())]
        only_one = len(rest.get("architecture", ())) == 1
        return cls(
            tuple(owners or by_filter),
            tuple(rest.pop("name", ())),
            image_id=named[0] if named else "",
            architecture=rest.pop("architecture")[0] if only_one else "",
            regexes=tuple(regexes),
            others=tuple(f"{name} {', '.join(values)}" for name, values in sorted(rest.items())),
        )

    @classmethod
    def of_argument(cls, ami: str) -> Lookup:
        """Return the lookup for the value of an argument that takes an AMI; an empty one for any other text."""
        if ami.startswith("resolve:ssm:"):
            return cls(parameter=ami.removeprefix("resolve:ssm:"))
        return cls(image_id=ami if re.fullmatch(r"ami-\w+", ami) else "")

    @classmethod
    def from_fields(cls, raw: Mapping[str, Any]) -> Lookup:
        """Return a lookup from its fields as JSON has them; those of later releases are ignored."""
        known = {field.name: raw[field.name] for field in fields(cls) if field.name in raw}
        return cls(**{name: tuple(value) if isinstance(value, list) else value for name, value in known.items()})  # type: ignore[arg-type]

    @property
    def is_of_vendor(self) -> bool:
        """Whether it asks for an image that no team builds."""
        vendors = {*AMAZON, *ALIASES, *ALIASES.values()}
        return self.parameter.startswith("/aws/service/") or (bool(self.owners) and set(self.owners) <= vendors)

    @property
    def is_own_parameter(self) -> bool:
        """Whether it reads a parameter of the account, whose value need not be an AMI."""
        return bool(self.parameter) and not self.is_of_vendor

    def __str__(self) -> str:
        if self.parameter:
            return f"the AMI of the parameter {self.parameter}"
        if self.image_id:
            return self.image_id
        asked = {"architecture": [self.architecture], "name": self.names, "name_regex": self.regexes}
        words = [
            f"{name} {', '.join(values)}" for name, values in (*asked.items(), ("owners", self.owners)) if any(values)
        ]
        return f"the lookup of an AMI with {'; '.join(sorted([*words, *self.others]))}"

    @property
    def is_by_name(self) -> bool:
        """Whether it has a pattern for the name."""
        return bool(self.names or self.regexes) and not self.image_id

    @property
    def named_architecture(self) -> str:
        """The architecture that its filter or its names specify, as EC2 names it; empty for none or both."""
        text = " ".join((self.architecture, *self.names, *self.regexes, self.parameter))
        named = [name for name, words in _ARCHITECTURES.items() if re.search(words, text)]
        return named[0] if len(named) == 1 else ""

    def accepts_owner(self, account: str) -> bool:
        """Whether an image of an account can be found; the cloud's own account is empty."""
        aliases = [alias for alias, owner in ALIASES.items() if owner == account]
        if account in AMAZON:
            aliases.append("amazon")
        return not self.owners or not {account or "self", *aliases}.isdisjoint(self.owners)

    def accepts_name(self, name: str, *, any_digits: bool = False) -> bool:
        """Whether a name matches; with `any_digits`, each ANY_DIGIT in it matches any digit of a pattern."""
        by_wildcards = not self.names or any(re.fullmatch(_regex(one, any_digits), name) for one in self.names)
        return by_wildcards and all(regex_matches(regex, name.replace(ANY_DIGIT, "0")) for regex in self.regexes)

    def example_name(self) -> str:
        """Return a name that the lookup would find; empty if it has no pattern, or one that is too intricate.

        >>> Lookup(names=("*amzn2-ami-hvm-*-x86_64-gp?",)).example_name()
        'amzn2-ami-hvm-0-x86_64-gp0'
        """
        parts = [regex_example(regex) for regex in self.regexes]
        wholes = [_filled(pattern, part) for pattern in self.names for part in ("0", *parts)]
        return next((name for name in (*wholes, *parts) if name and self.accepts_name(name)), "")

    def example_owner(self) -> str:
        """Return an account that the lookup would accept; empty for the cloud's own."""
        accounts = (ALIASES.get(owner, owner) for owner in self.owners)
        return next((account for account in accounts if re.fullmatch(r"[0-9]{12}", account)), "")


def regex_matches(pattern: str, name: str) -> bool:
    """Whether a pattern of Go matches a name; one that Python cannot compile matches none."""
    try:
        with warnings.catch_warnings(action="ignore", category=FutureWarning):  # about classes such as [[:digit:]]
            return re.search(pattern, name) is not None
    except re.error:
        return False


def _regex(pattern: str, any_digits: bool) -> str:
    def translated(token: re.Match[str]) -> str:
        if any_digits and token[0].isdigit():
            return f"[{token[0]}{ANY_DIGIT}]"
        return {"*": ".*", "?": ".?"}.get(token[0]) or re.escape(token[0][-1])

    return _WILDCARD.sub(translated, re.sub(r"(?<!\\)\*+", "*", pattern))


def _filled(pattern: str, text: str) -> str:
    """Put a text in the place of each `*`; a leading one stays empty, so that the name begins as the real one does."""
    trimmed = pattern.lstrip("*") if text == "0" and pattern.strip("*") else pattern
    return _WILDCARD.sub(lambda token: {"*": text, "?": "0"}.get(token[0], token[0][-1]), trimmed)


def regex_example(regex: str) -> str:
    """Guess a text that a pattern matches: the first of all alternatives, and the fewest repetitions."""
    text = re.sub(r"^\(\?[a-z]+\)", "", regex)
    atom = re.compile(r"(\\.|\[(?:\\.|[^]])+\]|[^\\[])(?:([*?+])\??|\{(\d{1,2})(?:,\d*)?\})?")
    group = re.compile(r"(?<!\\)\((?:\?:|\?P?<\w+>)?([^()|]*)[^()]*\)([*?]?)\+?")
    while (simpler := group.sub(lambda found: "" if found[2] else found[1], text)) != text:
        text = simpler

    def example(found: re.Match[str]) -> str:
        token, count = found[1], 0 if found[2] in ("*", "?") else int(found[3] or 1)
        if token in ("^", "$"):
            return ""
        fitting = (one for one in (token[-1], *"0aA- ", *token) if regex_matches(f"^{token}$", one))
        return ("0" if token in (r"\w", r"\S") else next(fitting, "")) * count

    return atom.sub(example, text.partition("|")[0])
