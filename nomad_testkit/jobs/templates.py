"""Tell a job from a template that another program has to render first.

A plain job has the delimiters of most template languages too: in its `template` blocks, in its shell scripts and in
Nomad's own interpolations. So a tag counts only by where it stands, or if the file's name or its user gives it away.
"""

import glob
import os
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path

from nomad_testkit.hcl.scanning import pieces
from nomad_testkit.hcl.syntax import read_text, template_parts
from nomad_testkit.jobs.files import is_template

JINJA, TERRAFORM, LEVANT, GO, ERB, ENVSUBST = "Jinja", "Terraform", "Levant or Nomad Pack", "Go", "ERB", "envsubst"

_JINJA_STATEMENT = re.compile(r"\{%[-+]?\s*(if|for|set|raw|from|import|include|macro|block|extends|with|call|filter)\b")
_JINJA_VALUE = re.compile(r"""\{\{-?\s*('|(?!(end|else|break|continue)\b)[a-z_][\w.]*\s*-?\}\}|\w+\.\w)""")
"""What the templates of a task, which are Go's, do not have."""
_JINJA_RAW = re.compile(r"\{%[-+]?\s*raw\b")
_JINJA_INCLUDE = re.compile(r"""\{%[-+]?\s*include\s+['"]([^'"\n\0]+)""")
_TAGS = {
    LEVANT: re.compile(
        r"\[\[-?\s*(\.\w|\$\w+(\.\w| :=)|/\*|(var|template|range|if|with|or|meta|env|consulKey|define) )"
    ),
    GO: re.compile(r"\{\{-?\s*(\.\w|\$\w|/\*|(range|if|with|template|define|env|key|getenv) )[^\n]*\}\}"),
    JINJA: re.compile(r"""\{\{-?\s*[\w'(][^\n]*\}\}|\{#[^\n]*#\}"""),
    ERB: re.compile(r"<%[-=#\s]"),
}
_DIRECTIVE = re.compile(r"(?<!%)%\{~?\s*(?:if[\s!(]+|for\s[\w\s,]+?\sin\s+)(?:\w+\(\s*)*(?P<name>[A-Za-z_][\w-]*)")
_PLACEHOLDER = re.compile(r"(?<!\$)\$\{~?\s*(?:\w+\(\s*)*(?P<name>[A-Za-z_][\w-]*+)(?P<is_bare>\s*(~?\}|:-))?")
_AS_VALUE = re.compile(r"(?m)(?:^|[=:\[,]|^\s*job)[ \t]*(?=\$)")
_SHELL_VARIABLE = re.compile(r"\$(?P<name>[A-Z][A-Z0-9_]*)\b")
_OF_NOMAD = re.compile(r"var|local|attr|meta|node|env|device|secret|NOMAD_.*|JOB|TASKGROUP|TASK|BASE|true|false|null")
_DECLARED = re.compile(
    r'\b(?:variable|dynamic)\s+"([\w-]+)"|\biterator\s*=\s*(\w+)|\bfor\s+(\w+)(?:\s*,\s*(\w+))?\s+in\b'
)
_DECLARING = ("env", "locals", "variables")
_AT_SUBMISSION = {
    "job": ("id", "name", "type", "region", "namespace", "datacenters", "node_pool", "priority"),
    "Job": ("ID", "Name", "Type", "Region", "Namespace", "Datacenters", "NodePool"),
    "group": ("count",),
    "task": ("driver",),
    "port": ("static", "to"),
    "resources": ("cpu", "cores", "memory", "memory_max"),
}
"""The attributes of each block that Nomad needs when it gets the job, and does not interpolate on a client."""
_NAMED_BLOCKS = ("job", "group", "task")
_TEMPLATE_SUFFIXES = {".tpl", ".tmpl", ".template", ".tftpl", ".gotmpl", ".j2", ".jinja", ".jinja2", ".erb"}
_JINJA_SUFFIXES = {".j2", ".jinja", ".jinja2"}
_RENDERS = re.compile(r'(?:\btemplatefile\(|\btemplate\s*=\s*(?:"\$\{)?file\()\s*"((?:\$\{[^}]*\}|[^"\n])+)"')
_MOST_LEVELS = 4
"""How far above a template its Terraform configuration is searched."""


@dataclass(frozen=True, slots=True)
class _Part:
    """A string, a heredoc or a line's code, with where it stands."""

    text: str
    is_code: bool
    blocks: tuple[str, ...]
    key: str
    """The name of the attribute or block that it belongs to."""
    is_label: bool

    @property
    def is_for_task(self) -> bool:
        """Whether it is in a task's template, or in a value that may go into one."""
        return self.key == "EmbeddedTmpl" or bool({"template", "variable", "variables", "locals"} & set(self.blocks))

    @property
    def is_image(self) -> bool:
        """Whether it names a task's image."""
        return self.key == "image" and self.blocks[-1:] in (("config",), ("Config",)) and "logging" not in self.blocks

    @property
    def is_final(self) -> bool:
        """Whether Nomad takes it as it is submitted."""
        if self.is_label:
            return self.key in _NAMED_BLOCKS
        return bool(self.blocks) and self.key in _AT_SUBMISSION.get(self.blocks[-1], ())


def template_kind(text: str, path: Path) -> str:
    """Return the language of a template that Nomad cannot parse; empty for a plain job that has a mistake.

    >>> template_kind('job "a" {\\n  {% if big %}priority = 90{% endif %}\\n}', Path("a.nomad"))
    'Jinja'
    """
    parts = list(_parts(text))
    own = _own_names(text, parts)
    if any(part.is_code and _JINJA_STATEMENT.search(part.text) for part in parts):
        return JINJA
    if is_template(text):
        return LEVANT
    # After a mistake in the marker of a heredoc, the script or template in it looks like code.
    outside = "".join(part.text if part.is_code else '""' for part in parts if not part.is_for_task)
    if kind := _tag_in(outside) or unrendered(text, path):
        return kind
    if _DIRECTIVE.search(outside) or _foreign(_DIRECTIVE, text, own):
        return TERRAFORM
    for value in _AS_VALUE.finditer(outside):
        found = _PLACEHOLDER.match(outside, value.end()) or _SHELL_VARIABLE.match(outside, value.end())
        if found and _is_foreign(found["name"], own):
            return _by_name(found["name"])
    return ""


def unrendered(text: str, path: Path) -> str:
    """Return the language of a template that Nomad may parse as it is; empty unless it surely is one.

    >>> unrendered('job "a" {\\n  datacenters = ["{{ datacenter }}"]\\n}', Path("a.nomad"))
    'Jinja'
    """
    parts = list(_parts(text))
    own, suffixes = _own_names(text, parts), set(path.suffixes)
    literals = [part for part in parts if not part.is_code]
    if _is_jinja(literals, path):
        return JINJA
    if any(_foreign(_PLACEHOLDER, part.text, own) for part in literals) and (
        ".tftpl" in suffixes or _is_rendered_by_terraform(path)
    ):
        return TERRAFORM
    is_marked, is_levant = bool(suffixes & _TEMPLATE_SUFFIXES), is_template(text)
    for part in (one for one in literals if not one.is_for_task):
        kind = _tag_in(part.text)
        # Docker's options and many programs' arguments are templates of Go, whatever the file is called.
        may_be_go = kind in (GO, JINJA) and not _JINJA_VALUE.search(part.text)
        if kind and (part.is_final or part.is_image or (is_marked and not may_be_go) or (kind == LEVANT and is_levant)):
            return kind
        for name in (found["name"] for found in _foreign(_PLACEHOLDER, part.text, own) if found["is_bare"]):
            # A client replaces the names in a task's environment, which are in upper case.
            if part.is_final or (is_marked and (part.is_image or not name.isupper())):
                return _by_name(name)
    return ""


def _is_jinja(literals: list[_Part], path: Path) -> bool:
    """Return whether the Jinja in a job's strings is for the job; a task's own files may be Jinja too."""
    text = "\n".join(part.text for part in literals)
    if _JINJA_SUFFIXES & set(path.suffixes) and (_JINJA_STATEMENT.search(text) or _JINJA_VALUE.search(text)):
        return True
    if any(os.path.isfile(path.parent / name) for name in _JINJA_INCLUDE.findall(text)):  # noqa: PTH113 - never raises
        return True
    return any(_JINJA_RAW.search(part.text) for part in literals if not part.is_for_task)


def _is_rendered_by_terraform(path: Path) -> bool:
    """Return whether a configuration in a directory above a file, or beside one of those, renders it."""
    path = Path(os.path.abspath(path))  # noqa: PTH100 - it removes `..`, and follows no link
    for folder in path.parents[:_MOST_LEVELS]:
        with suppress(OSError):
            for file in (*folder.glob("*.tf"), *folder.glob("*/*.tf")):
                if file.is_file() and any(fnmatchcase(str(path), one) for one in rendered_files(file)):
                    return True
        if os.path.lexists(folder / ".git"):
            break
    return False


def rendered_files(configuration: Path) -> Iterator[str]:
    """Yield a pattern for the absolute path of each template that a ``*.tf`` file renders. Raises OSError."""
    for written in _RENDERS.findall(read_text(configuration)):
        relative = re.sub(r"^\$\{path\.\w+\}/?", "", written)
        pattern = "".join("*" if is_code else glob.escape(part) for part, is_code in template_parts(relative))
        if pattern.strip("*/"):
            folder = glob.escape(str(configuration.parent.absolute()))
            yield pattern if pattern.startswith("*/") else os.path.normpath(Path(folder, pattern))


@dataclass
class _Place:
    """Follows a job's code, and knows the blocks and the attribute that it has come to."""

    blocks: list[str] = field(default_factory=list)
    key: str = ""
    is_value: bool = False
    open_lists: int = 0

    def part(self, text: str, *, is_code: bool) -> _Part:
        return _Part(text, is_code, tuple(self.blocks), self.key, is_label=not self.is_value)

    def follow(self, code: str) -> None:
        for word in re.findall(r"[\w-]+|[{}\[\]=:,\n]", code):
            if word == "{":
                self.blocks.append(self.key)
                self._end_statement()
            elif word == "}":
                del self.blocks[-1:]
                self._end_statement()
            elif word == "[":
                self.open_lists += 1
            elif word == "]":
                self.open_lists -= 1
            elif word in (",", "\n") and self.open_lists <= 0:
                self._end_statement()
            elif word in ("=", ":"):
                self.is_value = True
            elif word[0].isalpha() and not self.key:
                self.key = word

    def _end_statement(self) -> None:
        self.key, self.is_value, self.open_lists = "", False, 0


def _parts(text: str) -> Iterator[_Part]:
    """Split a job in HCL or JSON, without its comments."""
    place = _Place()
    for kind, start, end in pieces(text):
        piece = text[start:end]
        if kind == "code":
            *lines, last = piece.split("\n")
            for line in lines:
                yield place.part(f"{line}\n", is_code=True)
                place.follow(f"{line}\n")
            # A tag may have strings in it.
            yield place.part(last + _rest_of_line(text, end) if _opens_tag(last) else last, is_code=True)
            place.follow(last)
        elif kind == "comment":
            if text[start - 1 : start] == "{" and "#}" in piece:  # one of Jinja's
                yield place.part(f"{{{piece}", is_code=True)
                place.follow("}")
        elif place.key in ("", "dynamic") and not place.is_value:
            place.key = piece.strip('"')  # a key of JSON, or the kind of the blocks that are generated
        else:
            yield place.part(piece, is_code=False)


def _opens_tag(code: str) -> bool:
    return code.rfind("{{") > code.rfind("}}")


def _rest_of_line(text: str, start: int) -> str:
    end = text.find("\n", start)
    return text[start:end] if end >= 0 else text[start:]


def _own_names(text: str, parts: list[_Part]) -> set[str]:
    """Return the names that a job defines: variables, iterators, and its tasks' environment."""
    names = {name for found in _DECLARED.findall(text) for name in found if name}
    for part in parts:
        if part.is_code and part.blocks[-1:] and part.blocks[-1] in _DECLARING:
            names.update(re.findall(r"^\s*([\w-]+)\s*=", part.text))
    return names


def _tag_in(text: str) -> str:
    if _JINJA_STATEMENT.search(text):
        return JINJA
    return next((kind for kind, tag in _TAGS.items() if tag.search(text)), "")


def _foreign(pattern: re.Pattern[str], text: str, own: set[str]) -> list[re.Match[str]]:
    return [found for found in pattern.finditer(text) if _is_foreign(found["name"], own)]


def _is_foreign(name: str, own: set[str]) -> bool:
    return name not in own and not _OF_NOMAD.fullmatch(name)


def _by_name(placeholder: str) -> str:
    return ENVSUBST if placeholder.isupper() else TERRAFORM
