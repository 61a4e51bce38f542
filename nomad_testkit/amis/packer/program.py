"""Validate templates and build AMIs with Packer. Every error includes Packer's own output."""

import contextlib
import json
import logging
import os
import queue
import re
import signal
import subprocess
import textwrap
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import IO, Any

from nomad_testkit.amis.packer.failure import provisioner_error
from nomad_testkit.ec2.aws_variables import with_credentials
from nomad_testkit.errors import PackerError, os_errors_as
from nomad_testkit.events import Progress
from nomad_testkit.files.orphans import terminated_if_orphaned
from nomad_testkit.files.scratch import scratch_folder
from nomad_testkit.hcl import var_files
from nomad_testkit.redaction import KnownSecrets, redact
from nomad_testkit.wait import Deadline

logger = logging.getLogger(__name__)

VALIDATE_SECONDS = 60.0
PLUGIN_SECONDS = 600.0
CLEANUP_SECONDS = 120.0
"""Seconds that an interrupted Packer may take to terminate its instance."""
FIRST_WITH_PLUGINS = (1, 7)
"""The first version that reads a folder as a template, which can require plugins. Older ones read one file."""
FIRST_WITHOUT_PLUGINS = (1, 10)
"""The first version that has no plugins built in."""
_QUIET = {"CHECKPOINT_DISABLE": "1", "PACKER_NO_COLOR": "1"}
_BUILD_ERRORED = re.compile(r"Build '[^']*' errored[^:]*: ")
_ALLOWED_CODES = re.compile(r"\. ?Allowed exit codes are: .*")
_POLL_SECONDS = 0.05
_CAUSE_WIDTH = 300
_LAST_LINES = 20
_PHASE = re.compile(r"==> [^:]+: ((?:Launching|Connected|Uploading|Stopping|Waiting for AMI|Terminating).*)")
"""The output lines that users see as progress."""
_COPYING = re.compile(r": Copying to: ([a-z]+(?:-[a-z]+)+-[0-9]+)$")
_PLUGIN_REMEDY = "List its plugin in required_plugins, or install it with `packer plugins install SOURCE`."
_VARIABLE_REMEDY = (
    "Put the values into a file that nomad_template_var_file lists, or give `ami build` --var NAME=VALUE."
)
_PATH_REMEDY = "Create the file, or set nomad_template_cwd to the directory that its path is relative to."
_BUNDLED = re.compile(r"\s*Warning: Bundled plugins used(?!.*^Error: )", re.DOTALL | re.MULTILINE)
"""Advice to add the `required_plugins` that the build may have had to leave out."""
NOT_KNOWN = re.compile(r"unknown configuration key|Unsupported (argument|block type)|Call to unknown function")
"""What Packer says of a typing error, and of a feature that is newer than itself."""
_NOT_INSTALLED = re.compile(r'Failed getting the "([^"]+)" plugin')
_NO_SUCH_VERSION = re.compile(r"no (release|matching) version found")
_INSTALLED = re.compile(r"packer-plugin-([\w-]+?)_v(\d+\.\d+\.\d+)")
_REMEDIES = {
    "Unknown provisioner type": _PLUGIN_REMEDY,
    "Unknown post-processor type": _PLUGIN_REMEDY,
    "Unknown source type": _PLUGIN_REMEDY,
    "is unknown by Packer": _PLUGIN_REMEDY,
    "Unset variable": _VARIABLE_REMEDY,
    "required variable not set": _VARIABLE_REMEDY,
    "Bad script": _PATH_REMEDY,
    "Bad source": _PATH_REMEDY,
    "The region of this cloud is": "Pass the template's region with --nomad-region.",
}
"""What to do about an error, by a part of Packer's output."""
HCL = (".pkr.hcl", ".pkr.json")
_VARIABLE = re.compile(r'^var\.([\w-]+): "(.*?)"?$', re.MULTILINE)
_SOURCES = re.compile(r"^ +sources:$(.*?)^ +provisioners:$", re.MULTILINE | re.DOTALL)
"""The variables and the builds, as `packer inspect` prints them for HCL2."""
USER = re.compile(r'\buser +(?:`|\\")([\w-]+)')
"""The use of a variable in a JSON template, which needs no declaration."""


@dataclass(frozen=True, slots=True)
class Binary:
    """A Packer whose version is known."""

    path: Path
    version: tuple[int, ...]

    @property
    def number(self) -> str:
        """The version as text."""
        return ".".join(map(str, self.version))

    def __str__(self) -> str:
        return f"Packer {self.number} ({self.path})"


@dataclass(frozen=True)
class Template:
    """A template, a file or a folder in HCL2 or JSON, with values for its variables.

    >>> Template(Path("nomad-consul-ami"), {"aws_region": "us-east-1"}, only="*.debian-12").options()
    ['-only=*.debian-12', '-var', 'aws_region=us-east-1']
    """

    path: Path
    variables: Mapping[str, str] = field(default_factory=dict, repr=False)
    only: str = ""
    """A glob for the builds to run; empty for all."""
    var_files: Sequence[Path] = ()
    secrets: KnownSecrets = field(default_factory=KnownSecrets, repr=False, compare=False)
    """The values to hide in Packer's output."""

    def options(self) -> list[str]:
        """Return the options of `packer validate` and `packer build`."""
        chosen = [f"-only={self.only}"] if self.only else []
        chosen += [f"-var-file={file}" for file in self.var_files]
        return [*chosen, *(word for name, value in self.variables.items() for word in ("-var", f"{name}={value}"))]

    def argument(self, version: tuple[int, ...]) -> Path:
        """Return the path for Packer's command line.

        Older versions refuse the block `required_plugins`, so they get only the file beside plugins.pkr.hcl. Packer
        reads no JSON template from a folder, so it gets the only one in it. Raise PackerError if there is no template.
        """
        if not self.path.exists():
            raise PackerError(f"there is no Packer template at {self.path}; expected a file *.pkr.hcl or its folder")
        if not self.path.is_dir():
            return self.path.absolute()
        files = [path for path in sorted(self.path.iterdir()) if path.name.endswith(HCL)]
        if not files:
            files = [path for path in sorted(self.path.glob("*.json")) if "builders" in _json_template(path)]
            if len(files) != 1:
                found = ", ".join(path.name for path in files) or "no template"
                raise PackerError(f"found {found} in {self.path}; expected *.pkr.hcl, or one JSON template")
            return files[0].absolute()
        others = [path for path in files if path.name != "plugins.pkr.hcl"]
        old = version < FIRST_WITH_PLUGINS and (len(others), len(files)) == (1, 2)
        return (others[0] if old else self.path).absolute()


@dataclass(frozen=True)
class Declarations:
    """What a template declares."""

    variables: Mapping[str, str | None] = field(repr=False)
    """The first line of each variable's value; None if it has no value yet."""
    builds: Sequence[tuple[str, str]]
    """The glob that selects each build, and the type of its builder."""
    files: Sequence[Path]
    sensitive: frozenset[str] = frozenset()


@dataclass
class Made:
    """What Packer has reported so far."""

    images: dict[str, str] = field(default_factory=dict)
    """The region of each AMI."""
    regions: set[str] = field(default_factory=set)
    """The regions to which it has begun to copy an AMI."""


def identify(path: Path) -> Binary:
    """Return a Packer with its version. Raises PackerError."""
    said = "\n".join(_ask(path, "version").texts)
    match = re.search(r"v(\d+)\.(\d+)\.(\d+)", said)
    if match is None:
        raise PackerError(f"`{path} version` printed no version but: {said}")
    return Binary(path, tuple(map(int, match.groups())))


def installed_plugins(binary: Binary) -> dict[str, list[str]]:
    """Map the plugins that are installed for this user to their versions. Raises PackerError."""
    found: dict[str, list[str]] = {}
    for name, version in _INSTALLED.findall("\n".join(_ask(binary.path, "plugins", "installed").texts)):
        found.setdefault(name, []).append(version)
    return found


def install_plugin(binary: Binary, source: str) -> str:
    """Install the newest version of a plugin; return why that failed, or nothing. Raises PackerError."""
    said = _ask(binary.path, "plugins", "install", source, seconds=PLUGIN_SECONDS)
    return " ".join(said.own_words().split()) if said.status else ""


def initialize(binary: Binary, template: Template) -> tuple[list[str], str]:
    """Install the plugins that a template requires; return the sources of those that cannot be downloaded, and why.

    Raises PackerError for any other failure, such as a version that was never released.
    """
    said = _ask(binary.path, "init", str(template.argument(binary.version)), seconds=PLUGIN_SECONDS)
    words = " ".join(said.own_words().split())
    failed = [source.lower() for source in _NOT_INSTALLED.findall(words)] if said.status else []
    if not failed or _NO_SUCH_VERSION.search(words):
        _refuse(said, f"Packer {'cannot get the plugins of' if failed else 'refuses'} {template.path}")
    return failed, words


def _ask(path: Path, *arguments: str, seconds: float = VALIDATE_SECONDS) -> _Said:
    """Run a command that does not reach AWS."""
    return _run(path, list(arguments), dict(os.environ, **_QUIET), Deadline.after(seconds))


def validate(
    binary: Binary, template: Template, environment: Mapping[str, str], meanwhile: Callable[[], None] = lambda: None
) -> None:
    """Validate a template. Raises PackerError with Packer's output, or if the template does not exist."""
    with _with_suffixes(template) as given:
        command = ["validate", *given.options(), str(template.argument(binary.version))]
        deadline = Deadline.after(VALIDATE_SECONDS)
        said = _run(binary.path, command, environment, deadline, secrets=template.secrets, meanwhile=meanwhile)
    _refuse(said, f"Packer refuses {template.path}")


@contextlib.contextmanager
def _with_suffixes(template: Template) -> Iterator[Template]:
    """Yield a template whose var files have the suffixes by which Packer tells their syntax."""
    with contextlib.ExitStack() as stack:
        files = list(template.var_files)
        for number, file in enumerate(files):
            if file.suffix not in (".hcl", ".json") and file.is_file():
                suffix = "json" if var_files.is_json(file, var_files.read_text(file)) else "hcl"
                files[number] = stack.enter_context(scratch_folder()) / f"{file.name}.{suffix}"
                files[number].symlink_to(file.absolute())
        yield replace(template, var_files=files)


def inspect(binary: Binary, template: Template, environment: Mapping[str, str]) -> Declarations:
    """Return what a template declares; of an invalid one, as much as can be read. Raises PackerError."""
    argument = template.argument(binary.version)
    if not is_hcl(argument):
        document = _json_template(argument)
        used = dict.fromkeys(USER.findall(json.dumps(document)), "")
        try:
            declared = {name: value and str(value) for name, value in document.get("variables", {}).items()}
            builds = [(one.get("name", one["type"]), one["type"]) for one in document.get("builders", ())]
        except AttributeError, KeyError, TypeError:  # `validate` says what is wrong
            declared, builds = {}, []
        return Declarations(used | declared, builds, [argument])
    text = "\n".join(_run(binary.path, ["inspect", str(argument)], environment, Deadline.after(VALIDATE_SECONDS)).texts)
    sources = [name for block in _SOURCES.findall(text) for name in block.split() if "." in name]
    return Declarations(
        {name: None if value == "<unknown>" else value for name, value in _VARIABLE.findall(text)},
        [(f"*{name}", name.partition(".")[0]) for name in sources],
        [path for path in sorted(argument.iterdir()) if path.name.endswith(HCL)] if argument.is_dir() else [argument],
    )


def is_hcl(argument: Path) -> bool:
    """Return whether Packer reads a path as HCL2, and not as a legacy JSON template."""
    return argument.is_dir() or argument.name.endswith(HCL)


def _json_template(file: Path) -> dict[str, Any]:
    """Read a JSON object; empty if the file has none."""
    try:
        return dict(json.loads(file.read_bytes()))
    except OSError, TypeError, ValueError, RecursionError:
        return {}


def build(
    binary: Binary,
    template: Template,
    environment: Mapping[str, str],
    *,
    deadline: Deadline,
    progress: Progress,
    made: Made | None = None,
    region: str | None = None,
    meanwhile: Callable[[], None] = lambda: None,
    grace: int | None = None,
) -> str:
    """Build the only AMI of a template, and return its id; copies outside `region` do not count. Raises PackerError.

    At the deadline, or if this process is interrupted, Packer is interrupted too, and cleans up. `made` is filled even
    if the build fails. `meanwhile` is called again and again, and its time does not count. If this process is killed,
    Packer has `grace` seconds for its clean-up; by default there is no limit.
    """
    argument = template.argument(binary.version)
    with _with_suffixes(template) as given:
        command = ["build", "-color=false", *given.options(), str(argument)]
        done = _run(binary.path, command, environment, deadline, progress, template.secrets, made, meanwhile, grace)
    _refuse(done, f"Packer could not build {template.path}")
    images = [ami for ami, where in done.made.images.items() if region in (None, where)]
    if done.made.images and not images:
        found = ", ".join(f"{ami} in {where}" for ami, where in done.made.images.items())
        raise PackerError(f"Packer built {found}; expected an AMI in {region}: pass its region with --nomad-region")
    if len(images) != 1:
        found = ", ".join(images) or "none"
        which = f"the builds {template.only!r}" if template.only else "all builds"
        remedy = ", which --only can choose" if images else ": does it set skip_create_ami?"
        raise PackerError(f"{which} of {template.path} made these AMIs: {found}; expected one{remedy}")
    return images[0]


def environment(*, endpoint_url: str | None, region: str, credentials: Mapping[str, str] | None) -> dict[str, str]:
    """Return Packer's environment. `credentials` replace all AWS settings of the user; None keeps them."""
    given = dict(os.environ, **_QUIET)
    if credentials is None:
        return given | ({"AWS_ENDPOINT_URL": endpoint_url} if endpoint_url else {})
    return with_credentials(given, credentials) | {
        "AWS_REGION": region,
        **({"AWS_ENDPOINT_URL": endpoint_url, "AWS_POLL_DELAY_SECONDS": "1"} if endpoint_url else {}),
    }


@dataclass
class _Said:
    """Packer's output so far (https://developer.hashicorp.com/packer/docs/commands#machine-readable-output)."""

    secrets: KnownSecrets
    made: Made
    status: int = -1
    texts: list[str] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)

    def hear(self, line: str) -> str | None:
        """Add a line of output, and return its text for users, if it has any."""
        _, _, kind, *data = [*line.rstrip("\n").split(",", 4), "", "", ""]
        words = [_plain(word) for word in data if word]
        if kind == "ui" and len(words) == 2 and not _BUNDLED.match(words[1]):
            text = redact(self.secrets.hide(words[1]))
            self.texts.append(text.strip())
            if words[0] == "error":
                self.errors.append(text.strip())
            self.made.regions.update(_COPYING.findall(words[1]))
            return text
        if kind == "artifact" and words and words[-1].startswith("id,"):
            # For each region, as us-east-1:ami-0abc
            found = re.findall(r"([\w-]+):(ami-\w+)", words[-1])
            self.made.images.update({ami: region for region, ami in found})
        return None

    def own_words(self) -> str:
        last = self.texts[-_LAST_LINES:]
        errors = [error for error in self.errors if error not in last]
        return "\n".join([*errors, *last]) or "(nothing)"

    def cause(self) -> str:
        """Return Packer's first reason, with the error of a provisioner that has failed."""
        summaries = [text for text in self.errors if _BUILD_ERRORED.match(text)]
        if not summaries:
            return textwrap.shorten(next(iter(self.errors or self.texts[-1:]), "(nothing)"), _CAUSE_WIDTH)
        reason = textwrap.shorten(_BUILD_ERRORED.sub("", summaries[0]), _CAUSE_WIDTH)
        if own := provisioner_error(self.texts):
            return f"{_ALLOWED_CODES.sub('', reason)}: {own[:_CAUSE_WIDTH]}"
        return reason

    def error(self, message: str) -> PackerError:
        error = PackerError(message)
        error.log = "\n".join(self.texts)
        return error


def _plain(text: str) -> str:
    return text.replace("%!(PACKER_COMMA)", ",").replace("\\n", "\n").replace("\\r", "")


def _refuse(said: _Said, what: str) -> None:
    if said.status:
        words = said.own_words()
        remedies = [f"\n{remedy}" for sign, remedy in _REMEDIES.items() if sign in words]
        message = f"{what} (status {said.status}). Packer's own words:\n{words}{''.join(dict.fromkeys(remedies))}"
        error = said.error(message)
        error.cause = f"{what}: {said.cause()}"
        raise error


def _run(
    path: Path,
    arguments: list[str],
    environment: Mapping[str, str],
    deadline: Deadline,
    progress: Progress | None = None,
    secrets: KnownSecrets | None = None,
    made: Made | None = None,
    meanwhile: Callable[[], None] = lambda: None,
    grace: int | None = None,
) -> _Said:
    """Run Packer until it ends; interrupt it at the deadline, and if this process is interrupted."""
    said = _Said(secrets or KnownSecrets(), made or Made())
    with os_errors_as(PackerError, f"{path} cannot be run"):
        process = subprocess.Popen(
            [path, *arguments[:1], "-machine-readable", *arguments[1:]],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
            env=dict(environment),
            start_new_session=True,  # so that Ctrl-C reaches it once, from here
        )
    # If this process is killed, Packer still cleans up. Its outer process passes on only SIGTERM.
    with terminated_if_orphaned(process.pid, grace), _ending(process) as lines:
        is_late, left = False, deadline.remaining()
        while True:
            meanwhile()
            begun = deadline.clock()
            with contextlib.suppress(queue.Empty):
                if (line := lines.get(timeout=_POLL_SECONDS)) is None:
                    break
                text = said.hear(line)
                if text and progress is not None and (phase := _PHASE.match(text)):
                    progress(f"packer: {phase[1]}")
            left -= deadline.clock() - begun
            if left <= 0 and not is_late:
                is_late = True
                _interrupt(process)
        said.status = process.wait()
    if is_late:
        raise said.error(
            f"`packer {arguments[0]}` did not end in time and was interrupted. Its own words:\n{said.own_words()}"
        )
    return said


@contextlib.contextmanager
def _ending(process: subprocess.Popen[str]) -> Iterator[queue.SimpleQueue[str | None]]:
    """Yield Packer's lines, which end with None. Interrupt it if the block fails; then make sure that it ends."""
    lines: queue.SimpleQueue[str | None] = queue.SimpleQueue()

    def read(output: IO[str]) -> None:
        with output:
            for line in output:
                lines.put(line)
        lines.put(None)

    try:
        threading.Thread(target=read, args=(process.stdout,), name="Packer's output", daemon=True).start()
        yield lines
    except BaseException:
        _interrupt(process)
        raise
    finally:
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()


def _interrupt(process: subprocess.Popen[str]) -> None:
    """Interrupt Packer, so that it terminates its instance; kill it if that takes too long."""
    if process.poll() is not None:
        return
    # To all its processes, like a terminal: the inner one cleans up, while the outer one and the plugins ignore it.
    os.killpg(process.pid, signal.SIGINT)
    try:
        process.wait(CLEANUP_SECONDS)
    except subprocess.TimeoutExpired:
        logger.warning("packer did not clean up within %.0f s after it was interrupted", CLEANUP_SECONDS)
        os.killpg(process.pid, signal.SIGKILL)
