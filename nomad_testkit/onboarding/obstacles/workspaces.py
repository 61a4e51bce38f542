"""Find the Terraform workspaces that a configuration is written for, and choose a small one."""

import glob
import re
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from nomad_testkit.errors import TestkitError
from nomad_testkit.examples.settings import chosen_example
from nomad_testkit.hcl.evaluation import INVALID, UnknownError
from nomad_testkit.hcl.nested import templates_in
from nomad_testkit.hcl.syntax import expression_tree, is_metadata, subtrees, unquoted, word
from nomad_testkit.onboarding.obstacles.review import Review
from nomad_testkit.onboarding.repository.environments import Environment, environment_of
from nomad_testkit.provision.terraform.config.evaluation import Inputs, Scope
from nomad_testkit.provision.terraform.config.module_tree import DEFAULT_WORKSPACE, Module
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.settings import Settings

KEY = "nomad_workspace"
_MARK = "nomadtestkitworkspace"
"""The value of terraform.workspace during the search: an expression that yields it depends on the workspace."""
_NAME = re.compile(r"\w[\w.-]*")
_GUARDED = re.compile(r"\b(try|can|fileexists|contains)\(|\?")
_FAILURES = (UnknownError, RecursionError, *INVALID)


@dataclass
class Workspaces:
    """The names that a configuration's expressions have for the workspace."""

    required: list[list[str]] = field(default_factory=list)
    """For each map that it indexes and each file that it names, the workspaces with which that works."""
    mentioned: list[str] = field(default_factory=list)
    """Those of comparisons, and of lookups with a fallback."""

    @classmethod
    def of(cls, example: TerraformExample) -> Workspaces:
        """Search a configuration with its local modules."""
        found, root = cls(), Module.read(example.folder, workspace=_MARK)
        texts = (text for module in root.walk() for block in module.blocks for text in templates_in(block.body))
        if not any("terraform.workspace" in text for text in texts):
            return found
        declared = example.configuration.variables
        known = {name: one for name, one in example.variables.items() if name in declared}
        known = {name: one for name, one in known.items() if not declared[name].sensitive}
        for scope in Scope(root, Inputs(known, {})).scopes():
            places = {"module": str(scope.module.folder.absolute()), "root": ".", "cwd": "."}
            for text in (text for block in scope.module.blocks for text in templates_in(block.body)):
                found._search(scope.binding(path=places), text, example.folder)
        return found

    @property
    def candidates(self) -> list[str]:
        """The workspaces that fit, the smallest first."""
        names = self.required[0] if self.required else self.mentioned
        fitting = (name for name in dict.fromkeys(names) if self.allows(name))
        return sorted(fitting, key=lambda name: (environment_of([name]), not name.lower().startswith("dev")))

    @property
    def clear_choice(self) -> str | None:
        """The workspace of a small environment, unless the configuration is written for the default one too."""
        names = self.candidates
        if not names or DEFAULT_WORKSPACE in names or environment_of(names[:1]) != Environment.SMALL:
            return None
        return names[0]

    def allows(self, name: str) -> bool:
        """Return whether no expression is known to fail in a workspace."""
        return all(name in names for names in self.required)

    def _search(self, scope: Scope, text: str, folder: Path) -> None:
        try:
            tree = expression_tree(text[2:-1] if text.startswith("${") else text)
        except ValueError:
            return
        for node in tree.iter_subtrees_topdown():
            with suppress(*_FAILURES):
                names, is_required = _names_in(scope, node, folder)
                names = [name for name in names if _NAME.fullmatch(name)]
                if names and is_required and not _GUARDED.search(text):
                    self.required.append(names)
                else:
                    self.mentioned += names


def check_workspace(review: Review, settings: Settings) -> str | None:
    """List a workspace that does not fit as an obstacle; return the one that the other checks should assume."""
    chosen = settings.workspace
    try:
        example = chosen_example(settings, "") if settings.example else None
    except TestkitError:  # the check of the configuration reports it
        return chosen
    if not isinstance(example, TerraformExample):
        return chosen
    found, current = Workspaces.of(example), chosen or DEFAULT_WORKSPACE
    name, listed = review.name(example.folder), ", ".join(found.candidates)
    if not found.candidates:
        return chosen
    if found.allows(current):
        if chosen is None and DEFAULT_WORKSPACE not in found.candidates:
            review.note(f'terraform.workspace is "default", and {name} also knows {listed}; {KEY} chooses one')
        return chosen
    what = f'{name} is written for the workspaces {listed}, and terraform.workspace is "{current}"'
    remedy = review.setting(KEY, found.candidates[0], action="choose the smallest; the state stays the night's own; {}")
    review.add("workspace", what, remedy)
    return found.candidates[0]


def _names_in(scope: Scope, node: Any, folder: Path) -> tuple[list[str], bool]:
    """Return the workspaces that one operation knows, and whether it fails with any other."""
    below = subtrees(node)
    if node.data == "index_expr_term" and scope.compute(below[1]) == _MARK:
        return _keys(scope, below[0]), True
    if node.data == "binary_op" and word(subtrees(below[1])[0]) in ("==", "!="):
        sides = [scope.compute(below[0]), scope.compute(subtrees(below[1])[1])]
        return [str(side) for side in sides if _MARK in sides and side != _MARK], False
    if node.data == "function_call" and below[-1].data == "arguments":
        function, arguments = word(below[0]), subtrees(below[-1])
        if function in ("lookup", "contains") and scope.compute(arguments[1]) == _MARK:
            return _keys(scope, arguments[0]), function == "lookup" and len(arguments) == 2
        if function in ("file", "templatefile") and _MARK in (path := str(scope.compute(arguments[0]))):
            return _names_of_files(str(folder / path)), True
    return [], False


def _keys(scope: Scope, node: Any) -> list[str]:
    try:
        return [str(key) for key in scope.compute(node)]
    except UnknownError:  # a local map whose values come from resources
        names = [word(one) for one in node.iter_subtrees_topdown() if one.data == "identifier"]
        written = scope.module.merged("locals").get(names[1]) if len(names) == 2 and names[0] == "local" else None
        return [unquoted(key) for key in written if not is_metadata(key)] if isinstance(written, dict) else []


def _names_of_files(path: str) -> list[str]:
    """List what stands in the workspace's place in the existing files of such a path."""
    pattern = re.compile(re.escape(path).replace(_MARK, "([^/]+)"))
    files = sorted(glob.glob(glob.escape(path).replace(_MARK, "*")))  # noqa: PTH207 - the pattern is absolute
    return [match[1] for match in map(pattern.fullmatch, files) if match]
