"""Parsers of settings: each takes a text and raises Wrong with the expected format."""

import ipaddress
import math
import os
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any
lazy import pwd

from nomad_testkit.files.existence import exists
from nomad_testkit.settings.durations import FORMS, parse_duration
lazy from nomad_testkit.extensions import JOB_SEARCHES, load
lazy from nomad_testkit.redaction import HIDDEN, redact

_TRUE, _FALSE = ("1", "true", "yes", "on"), ("0", "false", "no", "off")


class Wrong(ValueError):
    """A text that cannot be parsed; the message states the expected format."""


Parse = Callable[[str], Any]


def matching(pattern: str, expected: str) -> Parse:
    """Return a parser that accepts what a pattern matches; `expected` describes it."""

    def parse(text: str) -> str:
        if not re.fullmatch(pattern, text):
            raise Wrong(expected)
        return text

    return parse


def switch(text: str) -> bool:
    if text.lower() in _TRUE:
        return True
    if text.lower() in _FALSE:
        return False
    raise Wrong("true or false")


def seconds(text: str) -> float:
    """Read a duration above 0."""
    value = parse_duration(text)
    if not value:
        raise Wrong(f"a duration above 0, such as {FORMS}")
    return value


def number_from(least: int, *, digits: int = 4) -> Parse:
    """Read a whole number that is not below `least`."""

    def parse(text: str) -> int:
        if not re.fullmatch(rf"[0-9]{{1,{digits}}}", text) or int(text) < least:
            raise Wrong(f"a whole number, {least} or more")
        return int(text)

    return parse


def shown(text: str) -> str:
    """Quote a wrong value for an error; a user may have given a token in place of its source."""
    without_login = re.sub(r"(?<=://).*@", f"{HIDDEN}@", text)
    return repr(redact(re.sub(r"(://[^\s?]*\?)\S+", rf"\1{HIDDEN}", without_login)))


def assignment(pattern: str, expected: str) -> Parse:
    """Return a parser of KEY=VALUE that accepts what a pattern matches."""

    def parse(text: str) -> tuple[str, str]:
        name, _, value = matching(pattern, expected)(text).partition("=")
        return name.strip(), value.strip()

    return parse


def users(text: str) -> tuple[int, ...]:
    """Read names or ids of users of this machine, with commas between them."""
    uids = []
    for user in (part.strip() for part in text.split(",")):
        try:
            uids.append(int(user) if re.fullmatch(r"[0-9]{1,9}", user) else pwd.getpwnam(user).pw_uid)
        except KeyError:
            raise Wrong(
                f"names or ids of users of this machine, such as alice,1001; there is no user {user!r}"
            ) from None
    return tuple(uids)


def ports(text: str) -> tuple[int, ...]:
    """Read ports, with commas between them."""
    parts = [part.strip() for part in text.split(",")]
    if not all(re.fullmatch(r"[0-9]{1,5}", port) and 1 <= int(port) <= 65535 for port in parts):
        raise Wrong("ports from 1 to 65535, such as 5000,8080")
    return tuple(map(int, parts))


def list_of(pattern: str, expected: str) -> Parse:
    """Return a parser of names with commas between them, each of which a pattern matches."""
    name = matching(pattern, expected)
    return lambda text: tuple(name(part.strip()) for part in text.split(","))


def folder(text: str) -> Path:
    """Read the path of a folder that exists or can be created."""
    path = Path(text).expanduser()
    if exists(path) and not path.is_dir():
        raise Wrong("a folder, or a path at which to create one")
    return path


def page(text: str) -> Path:
    """Read the path of a report."""
    return new_file(text, "report.html")


def baseline(text: str) -> Path:
    """Read the path of a baseline, which may not exist yet."""
    path = Path(text).expanduser().absolute()
    if exists(path) and not path.is_file():
        raise Wrong("the path of a file, such as baseline.json")
    return path


def new_file(text: str, example: str = "baseline.json") -> Path:
    """Read the path of a writable file."""
    path, expected = Path(text).expanduser(), f"a file that can be written, such as {example}"
    try:
        if path.is_dir():
            raise Wrong(f"{expected}; this is a folder")
        if exists(path) and not (path.is_file() and os.access(path, os.W_OK)):
            raise Wrong(f"{expected}; this one is not writable")
        folder = next(parent for parent in path.absolute().parents if parent.exists() or parent.is_symlink())
    except OSError as error:
        raise Wrong(f"{expected}; {error.strerror}") from error
    if not folder.is_dir():
        raise Wrong(f"{expected}; {folder} is not a folder")
    if not os.access(folder, os.W_OK | os.X_OK):
        raise Wrong(f"{expected}; {folder} is not writable")
    return path


def folder_or_name(text: str) -> str:
    """Read the path of a folder, or a name; the caller decides which it is."""
    exists(Path(text))  # raises OSError for a path that is too long, or below a folder without access
    return text


def blocks(text: str) -> tuple[str, ...]:
    try:
        return tuple(str(ipaddress.IPv4Network(part.strip())) for part in text.split(","))
    except ValueError as error:
        raise Wrong(f"IPv4 blocks with commas between them, such as 203.0.113.7/32 ({error})") from error


def dollars(text: str) -> float:
    try:
        value = float(text) if text.isascii() else math.nan
    except ValueError:
        value = math.nan
    if not (math.isfinite(value) and value > 0):
        raise Wrong("a sum in US dollars above 0, such as 2.50")
    return value


def program(text: str) -> Path:
    path = Path(text).expanduser()
    if not path.is_file():
        raise Wrong("the path of an existing executable")
    return path


def terraform_program(text: str) -> Path:
    """Read the path of Terraform itself, which is easily mistaken for that of the configuration."""
    path = Path(text).expanduser()
    if path.is_dir() or path.suffix == ".tf":
        raise Wrong("the Terraform or OpenTofu binary; give the directory of a configuration as --nomad-infrastructure")
    return program(text)


def file(text: str) -> Path:
    """Read the path of an existing file, and make it absolute."""
    path = Path(text).expanduser().absolute()
    if not path.is_file():
        raise Wrong(f"the path of an existing file; {path} is {'a folder' if path.is_dir() else 'none'}")
    return path


def tests(text: str) -> Path:
    """Read the path of a test module or of a directory, and make it absolute."""
    path = Path(os.path.abspath(Path(text).expanduser()))  # noqa: PTH100 - as pytest does, without following links
    if not (path.is_dir() or (path.is_file() and path.suffix == ".py")):
        raise Wrong(f"a directory or a Python file with tests; {path} is neither")
    return path


def jobs(text: str) -> Path:
    """Read a job file, or a directory or glob with job files or `nomad_job` resources, and make it absolute."""
    path = Path(text).expanduser().absolute()
    if not any(has_jobs(path) for has_jobs in load(JOB_SEARCHES)):
        found = "has no job file" if path.is_dir() else "matches no job file"
        raise Wrong(f"a job file, a directory or a glob, such as jobs/*.nomad.hcl; {path} {found}")
    return path


def job_check(text: str) -> tuple[str, Path]:
    """Read a job's id and the path of its script."""
    job, path = assignment(r"[^=]*[^=\s]\s*=.+", "JOB=FILE, such as backup=checks/backup.sh")(text)
    return job, file(path)


def percent(text: str) -> float:
    if not re.fullmatch(r"[0-9]{1,3}(\.[0-9]+)? ?%", text.strip()) or float(text.strip(" %")) > 100:
        raise Wrong("a share from 0% to 100%, with its sign, such as 80%")
    return float(text.strip(" %"))


GROUPS = list_of(r"[a-z0-9_]+", "names of groups with commas between them, such as vault,monitoring")
NAMES = list_of(r"[\w-]+(\.[\w-]+)*", "names with commas between them, such as cloudflare,local-exec")
PROVIDER_VERSION = assignment(
    r"\s*[A-Za-z][\w-]*\s*=[ 0-9<>=!~,.]*[0-9](-[\w.]+)?\s*", "NAME=VERSION, such as aws=4.67.0 or 'aws=~> 4.0'"
)
VARIABLE = assignment(r"(?s)\s*[A-Za-z_][A-Za-z0-9_]*\s*=.*", "KEY=VALUE, such as num_clients=3")
CONDITION = assignment(
    r"(?s)\s*[A-Za-z0-9-]+:[^\s=]+\s*=\s*\S.*",
    "KEY=VALUE with a policy's condition key, such as aws:SourceIp=203.0.113.7",
)
CREDENTIAL = assignment(
    r"\s*(nomad|consul)_(token|ca|cert|key)\s*=((output|variable|secret|parameter|consul):|host:/)[^#\s][^#]*(#.+)?",
    "KIND=SOURCE; KIND is nomad_ or consul_ and then token, ca, cert or key; SOURCE is output:NAME, variable:NAME, "
    "secret:ID, parameter:NAME, host:/FILE or consul:KEY, with #MEMBER for a member of a JSON object",
)
REGION = matching(r"[a-z]{2,4}(-[a-z]+)+-[0-9]", "an AWS region such as us-east-1")
AMI = matching(r"ami-([0-9a-f]{8}|[0-9a-f]{17})", "an AMI id such as ami-0123456789abcdef0")
NAMED_AMI = assignment(
    r"\s*\w[\w-]*\s*=\s*ami-([0-9a-f]{8}|[0-9a-f]{17})\s*", "NAME=AMI, such as server=ami-0123456789abcdef0"
)
AMI_FOR = assignment(r"\s*[\w.-][^=]*=\s*\w[\w-]*\s*", "PLACE=NAME, such as var.pool_ami=client")
ACCOUNT = matching(r"[0-9]{12}", "the id of an AWS account, such as 123456789012")
VPC = matching(r"vpc-([0-9a-f]{8}|[0-9a-f]{17})", "the id of a VPC such as vpc-0123456789abcdef0")
URL = matching(r"https?://[^/\s?#]+/?", "the URL of an AWS API such as http://127.31.255.254")
VERSION = matching(r"latest|[0-9]+\.[0-9]+\.[0-9]+([-+][0-9A-Za-z.+-]+)?", "a version such as 1.11.3, or latest")
