"""What a folder of ``*.tf`` declares: variables and their values, outputs, and files that it refers to outside of it.

In a file that cannot be parsed, only names are searched: Terraform decides whether it is valid. Every variable of
such a file counts as sensitive, except upstream's.
"""

import json
import logging
import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from nomad_testkit.errors import ExampleError, errors_as
from nomad_testkit.examples.tables import example_error, toml_type
from nomad_testkit.examples.variables import TYPES, Variable
from nomad_testkit.hcl.nested import scalar_texts
from nomad_testkit.hcl.var_files import Assignment, expression, in_file
from nomad_testkit.hcl.variables import Declaration, declarations, names_in
from nomad_testkit.provision.terraform.config.module_tree import LOCAL_SOURCE, Module, source_files
from nomad_testkit.provision.terraform.variables.tfvars import in_environment, in_files

logger = logging.getLogger(__name__)

_DISCOVERY = re.compile(
    r"""^\s*"?(\w*)cluster_tag_(key|value)"?\s*[=:]\s*("[^"$%\n]+"|var\.\w+|"\$\{var\.\w+\}")""", re.MULTILINE
)
_ABOVE = re.compile(r"""(?:path\.(module|root|cwd)\)?\}/|"(?:\./)?)((?:\.\./)*\.\.)(?![\w.])(/[^"$%\n]*)?""")
"""A path that leads up: from where, how far, and the literal part of the rest."""
_TOO_HIGH = (Path("/"), Path("/home"), Path("/tmp"))  # noqa: S108 - it is compared, not used
_PRIMITIVE = {"string": r"(?s:.*)", "number": r"-?[0-9]+(\.[0-9]+)?", "bool": "true|false"}
"""Each primitive type with a pattern of its values."""
_KNOWN: Mapping[str, str] = {
    "ami_id": "ami-id",
    "num_servers": "server-count",
    "num_nomad_servers": "server-count",
    "num_consul_servers": "server-count",
    "num_clients": "count",
    "num_nomad_clients": "count",
    "ssh_user": "user-name",
}
"""Upstream's variables with their types in an example.toml, by which their values are checked before a run."""


@dataclass(frozen=True, slots=True)
class Declared(Variable):
    """One variable of a configuration; without a type, it accepts any value."""

    type: str = ""
    """The type as written, such as ``list(string)``; empty if it has none."""
    default: Any = None
    required: bool = False
    sensitive: bool = False
    purpose: str = field(default="", compare=False)
    """Its description."""
    validated: bool = field(default=False, compare=False)
    """Whether it has a validation block."""
    parsed: bool = field(default=True, compare=False)
    """If not, only its name is known."""

    @property
    def may_be_number(self) -> bool:
        """Whether its type and its default allow a whole number."""
        return self.type in ("", "string", "number") and (self.default is None or str(self.default).isdigit())

    @property
    def primitive(self) -> bool:
        """Whether it is a string, a number or a boolean, which need no quotes on a command line."""
        return self.type in ("", *_PRIMITIVE)

    def checked(self, file: Path, value: object, *, key: str | None = None) -> Any:
        """Return the value in this variable's type. Raise ExampleError if the variable surely does not accept it."""
        key = key or f"variable {self.name}"
        if value is None:
            return value
        if (known := _KNOWN.get(self.name)) is not None and self.primitive:
            return self._known(file, key, value, known)
        if self.type == "":
            return value
        if not self.primitive:
            if isinstance(value, list | tuple | dict):
                return list(value) if isinstance(value, tuple) else value
            raise example_error(file, key, self._found(value), f'{self.type} in JSON, such as ["a", "b"]')
        text = str(value).lower() if isinstance(value, bool) else str(value)
        if isinstance(value, list | tuple | dict) or not re.fullmatch(_PRIMITIVE[self.type], text):
            raise example_error(
                file, key, self._found(value), "true or false" if self.type == "bool" else f"a {self.type}"
            )
        if self.type == "number":
            return float(text) if "." in text else int(text)
        return text == "true" if self.type == "bool" else text

    def _found(self, value: object) -> str:
        return "a sensitive value of another kind" if self.sensitive else toml_type(value)

    def _known(self, file: Path, key: str, value: object, known: str) -> Any:
        """Check a value by the type of upstream's variable of the same name."""
        type_, text = TYPES[known], str(value)
        if type_.python is int and not re.fullmatch(r"[0-9]+", text):
            raise example_error(file, key, self._found(value), type_.described)
        expected = type_.refused(type_.python(text))
        if expected or isinstance(value, list | tuple | dict):
            raise example_error(file, key, self._found(value), expected or type_.described)
        return type_.python(text)

    def read(self, text: str) -> Any:
        """Parse a value: strings, numbers and booleans as they are, everything else as JSON."""
        if self.primitive and not text.startswith(("[", "{")):
            return text
        try:
            return json.loads(text)
        except ValueError:
            return text  # `checked` refuses it


@dataclass(frozen=True, slots=True)
class Configuration:
    """The variables and outputs that a folder of ``*.tf`` declares."""

    folder: Path
    variables: Mapping[str, Declared]
    outputs: tuple[str, ...]
    unread: Mapping[str, str] = field(default_factory=dict)
    """The files that could not be parsed, with the reason."""
    tfvars: tuple[Assignment, ...] = ()
    """The assignments of its tfvars files, then those of `var_files`; later ones win."""
    var_files: tuple[Path, ...] = ()
    """The files of variables that the user has named."""

    @classmethod
    def read(cls, folder: Path) -> Configuration:
        """Read a folder. Raise ExampleError for a file that cannot be opened, and for tfvars in invalid JSON."""
        for source in source_files(folder):
            _text(source)  # a module is read leniently; the root gets a clear error
        module = Module.alone(folder)
        variables = {name: _declared(one) for name, one in declarations(module.of_kind("variable")).items()}
        outputs = [block.labels[0] for block in module.of_kind("output")]
        for file, text in module.unread.items():
            logger.info("%s cannot be parsed, and is only searched for names: %s", folder / file, module.errors[file])
            outputs += names_in(text, "output")
            for name in names_in(text, "variable"):
                known = variables.get(name) or Declared(name, required=True)
                variables[name] = replace(known, sensitive=known.sensitive or name not in _KNOWN, parsed=False)
        return cls(folder, variables, tuple(dict.fromkeys(outputs)), module.errors, tuple(in_files(folder, variables)))

    def with_var_files(self, var_files: Sequence[Path]) -> Configuration:
        """Return it with the values of more files, also those of undeclared variables. Raise as `read`."""
        more = [assignment for file in var_files for assignment in in_file(file, self.variables)]
        return replace(self, tfvars=(*self.tfvars, *more), var_files=(*self.var_files, *var_files))

    def assigned(self, environ: Mapping[str, str]) -> dict[str, Any]:
        """Return the values that the user has assigned; tfvars files beat TF_VAR_…, and null counts as no value."""
        assignments = [*self._in_texts(in_environment(environ)), *self.tfvars]
        values = {assignment.name: assignment.value if assignment.parsed else None for assignment in assignments}
        return {name: value for name, value in values.items() if value is not None and name in self.variables}

    def mentioned(self) -> set[str]:
        """Return the variables that a tfvars file sets, also to null or to a value that cannot be parsed."""
        return {assignment.name for assignment in self.tfvars}

    def secrets(self, values: Mapping[str, Any]) -> list[str]:
        """List the texts to redact: these values of sensitive variables, their defaults, and those in tfvars files.

        A value that another one overrides is still a secret.
        """
        sensitive = {name: variable for name, variable in self.variables.items() if variable.sensitive}
        given = {name: value for name, value in values.items() if name in sensitive}
        texts = {name: value for name, value in given.items() if isinstance(value, str)}
        assigned = [one.value for one in (*self._in_texts(texts), *self.tfvars) if one.name in sensitive]
        plain = list(
            filter(None, scalar_texts([given, assigned, [variable.default for variable in sensitive.values()]]))
        )
        # Terraform prints commands and values as quoted strings.
        return list(dict.fromkeys([*plain, *(json.dumps(text, ensure_ascii=False)[1:-1] for text in plain)]))

    def _in_texts(self, texts: Mapping[str, str]) -> list[Assignment]:
        """Parse the texts of declared variables as Terraform parses TF_VAR_…: only those of complex types are HCL."""
        return [
            Assignment(name, text) if self.variables[name].primitive else expression(name, text)
            for name, text in texts.items()
            if name in self.variables
        ]


def discovery_arguments(folder: Path) -> list[tuple[str, str]]:
    """List the pairs of ``cluster_tag_key`` and ``cluster_tag_value`` among the arguments of a configuration's modules.

    Each is a quoted string or ``var.NAME``, as written; other expressions are left out. The names may have a
    prefix, such as ``nomad_``.
    """
    arguments = []
    for file in source_files(folder):
        for block in _block_texts(file):
            given = {(prefix, which): value for prefix, which, value in _DISCOVERY.findall(block)}
            keys = {prefix: value for (prefix, which), value in given.items() if which == "key"}
            arguments += [(key, given[prefix, "value"]) for prefix, key in keys.items() if (prefix, "value") in given]
    return list(dict.fromkeys(arguments))


def _block_texts(file: Path) -> list[str]:
    """Split a file after each block, with an argument on each line, whatever the layout of JSON."""
    text = _text(file)
    if file.suffix == ".json":
        with suppress(ValueError, RecursionError):  # Terraform reports it
            return re.split(r"^ {0,2}}", json.dumps(json.loads(text), indent=1), flags=re.MULTILINE)
    return re.split(r"^}", text, flags=re.MULTILINE)


def root(folder: Path) -> Path:
    """Return the lowest folder that contains everything that the configuration refers to by relative paths.

    These are the sources of local modules, also of nested ones, and files at ``${path.module}/../...`` or ``../...``.
    Raise ExampleError if the folder would be the root of the file system or a home.
    """
    top = Path(os.path.commonpath([place for place, is_read in _places(folder.resolve()) if is_read]))
    if is_too_high(top):
        raise ExampleError(
            f"{folder.resolve()}: found references to modules or files up to {top}, all of which a run would have to "
            "copy; expected a separate folder for the configuration and its modules, such as a repository"
        )
    return top


def is_too_high(folder: Path) -> bool:
    """Return whether a directory has far more than one project, as a home has."""
    return folder in _TOO_HIGH or folder == Path.home()


def reach(folder: Path) -> Path:
    """Return the lowest folder that contains `root`, and also the files that the configuration may write."""
    return Path(os.path.commonpath([place for place, _ in _places(folder.resolve())]))


def _places(folder: Path) -> Iterator[tuple[Path, bool]]:
    """Yield the folders that relative paths lead to, each with whether a copy needs its content."""
    seen, todo = set[Path](), [folder]
    yield folder, True
    while todo:
        here = todo.pop()
        if here in seen or not here.is_dir():
            continue
        seen.add(here)
        for file in source_files(here):
            text = _text(file)
            modules = [(here / source).resolve() for source in LOCAL_SOURCE.findall(text)]
            todo += modules
            yield from ((module, True) for module in modules)
            for base, up, rest in _ABOVE.findall(LOCAL_SOURCE.sub("", text)):
                place = ((here if base == "module" else folder) / up).resolve()
                # A bare "../x" may be any text, or a file to write.
                known = bool(rest.strip("/")) and os.path.exists(f"{place}{rest}")  # noqa: PTH110 - it never raises
                yield place, base in ("module", "root") or (known and place not in (*_TOO_HIGH, Path.home()))


def _text(file: Path) -> str:
    with errors_as(ExampleError, f"{file} cannot be read", OSError, UnicodeDecodeError):
        return file.read_text(encoding="utf-8-sig")


def _declared(one: Declaration) -> Declared:
    validated = "validation" in one.body
    return Declared(one.name, one.type, one.default, one.required, one.sensitive, one.description, validated)
