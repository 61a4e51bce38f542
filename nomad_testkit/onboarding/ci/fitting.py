"""Fit a bundled workflow to a repository. This edits the text, so that the workflow keeps its comments."""

import json
import re
import shlex
from dataclasses import dataclass

from nomad_testkit.onboarding.ci.layout import Layout

_MOST_SUBMODULES = 25
"""GitLab allows 50 paths in a rule."""
_PUSHED_PATH = r'(?m)^( +- )"(\*\*/.*|requirements\.txt)"$'
_BASE_FROM_LFS = """\
      # The review has no token, so this fetches the base's files from Git LFS for it.
      - uses: actions/checkout@v7
        with:
          ref: ${{ github.base_ref }}
          persist-credentials: false
          lfs: true
"""


@dataclass(frozen=True, slots=True)
class Fitting:
    """What distinguishes a repository's workflows from the bundled ones."""

    layout: Layout
    label: str = ""
    """What keeps this project's files, jobs and caches apart from those of others."""
    stage: str = "test"
    architecture: str = ""
    """That of the AMIs, which the runner has to have too."""

    def named(self, name: str) -> str:
        """Return this project's name for one of the bundled jobs or files."""
        if not self.label:
            return name
        return re.sub(r"(\.yml)?$", rf"-{self.label}\1", name, count=1)

    def for_github(self, text: str) -> str:
        """Return a workflow of GitHub Actions."""
        if self.architecture == "arm64":
            text = text.replace("runs-on: ubuntu-24.04\n", "runs-on: ubuntu-24.04-arm\n")
        text = self._with_paths(text)
        text = re.sub(r"(?m)(?<=^name: ).*|(?<=^jobs:\n  )\w+|(?<=--workflow )\S+", lambda at: self.named(at[0]), text)
        text = self._with_keys(text, r"group: |key: |restore-keys: ")
        checkout = []
        if self.layout.needed_submodules:
            checkout.append("submodules: recursive")
        if self.layout.needs_lfs:
            checkout.append("lfs: true")
        text = _after(text, "persist-credentials: false", checkout)
        if self.layout.needs_lfs and "nomad-testkit review" in text:
            text = text.replace("    steps:\n", f"    steps:\n{_BASE_FROM_LFS}")
        if directory := self.layout.directory:
            defaults = f"\ndefaults:\n  run:\n    working-directory: {scalar(directory)}\n"
            text = text.replace("\njobs:\n", f"{defaults}\njobs:\n")
            text = re.sub(r"(?m)(?<=^          path: ).*", lambda path: self._pattern(path[0]), text)
            text = _after(text, "cache: pip", [f"cache-dependency-path: {self._pattern('requirements.txt')}"])
        return text

    def for_gitlab(self, text: str) -> str:
        """Return jobs of GitLab CI."""
        if self.architecture == "arm64":
            text = text.replace("saas-linux-small-amd64", "saas-linux-small-arm64")
        text = self._with_paths(text)
        text = re.sub(r"(?m)^nomad[\w-]*(?=:$)|(?<=extends: ).*", lambda name: self.named(name[0]), text)
        text = self._with_keys(text, r"key: |fallback_keys: \[")
        text = text.replace("  stage: test\n", f"  stage: {scalar(self.stage)}\n")
        # Nights save their cache under the branch's slug.
        slug = re.sub("[^a-z0-9]", "-", self.layout.default_branch.lower())[:63].strip("-")
        if slug != self.layout.default_branch:
            text = text.replace("nomad-testkit-$CI_DEFAULT_BRANCH", f"nomad-testkit-{slug}")
        if self.layout.needed_submodules:
            variables = '    GIT_SUBMODULE_STRATEGY: recursive\n    GIT_SUBMODULE_FORCE_HTTPS: "true"\n'
            text = text.replace("\n  variables:\n", f"\n  variables:\n{variables}")
        if self.layout.lfs_files:  # the runner fetches them all, and git alone would take them for changed files
            text = text.replace(" git unzip ", " git git-lfs unzip ")
        if self.layout.needs_lfs:
            review = "    - nomad-testkit review"
            text = text.replace(review, f'    - git lfs fetch origin "$base"\n{review}')
        if directory := self.layout.directory:
            enter = scalar(f"cd {shlex.quote(f'./{directory}')}")
            # before_script and script share a shell, and after_script has its own.
            for script in ("before_script" if "before_script:" in text else "script", "after_script"):
                text = text.replace(f"\n  {script}:\n", f"\n  {script}:\n    - {enter}\n")
            outputs = r"(?m)(paths: \[|junit: |dotenv: |^      - )(nomad-artifacts[\w/.]*|nomad-testkit\.tar\.zst)"
            text = re.sub(outputs, lambda path: path[1] + self._pattern(path[2]), text)
        return text

    def _with_paths(self, text: str) -> str:
        """Rename the workflow's files, and adapt the paths whose change starts a night."""
        text = re.sub(r"(\.github/workflows|\.gitlab)/nomad[\w-]*\.yml", lambda file: self.named(file[0]), text)
        submodules = [one.path for one in self.layout.needed_submodules if one.path.isprintable()][:_MOST_SUBMODULES]
        text = _after(text, '- "requirements.txt"', [f"- {_quoted(_glob(path))}" for path in submodules])
        if self.layout.directory:
            prefix = _glob(self.layout.directory)
            text = re.sub(_PUSHED_PATH, lambda path: path[1] + _quoted(f"{prefix}/{path[2]}"), text)
        return text

    def _with_keys(self, text: str, keywords: str) -> str:
        """Label the keys of caches and groups. The label leads, since a cache is also found by the start of its key."""
        return re.sub(f"({keywords})(?=nomad-)", rf"\g<1>{self.label}.", text) if self.label else text

    def _pattern(self, name: str) -> str:
        """Return a file of the project, for a key that takes a glob from the top of the repository."""
        return scalar(f"{_glob(self.layout.directory)}/{name}")


def scalar(text: str) -> str:
    """Return a text for YAML, in quotes unless it is plain.

    >>> [scalar(text) for text in ("infra/a.yml", "no", "1.0", "a: b")]
    ['infra/a.yml', '"no"', '"1.0"', '"a: b"']
    """
    is_plain = re.fullmatch(r"\.?[A-Za-z][\w./-]*", text, re.ASCII)
    is_keyword = text.lower() in ("y", "n", "yes", "no", "on", "off", "true", "false", "null", ".inf", ".nan")
    return text if is_plain and not is_keyword else _quoted(text)


def _quoted(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)


def _glob(path: str) -> str:
    """Return a glob that matches a path. The CI systems have no escape in common, but all have the star."""
    return re.sub(r"(?:^[ #~]|[*?\[\]{}!+\\$])+", "*", path)


def _after(text: str, line: str, more: list[str]) -> str:
    """Add lines below each such line, with its indentation."""
    return re.sub(
        rf"(?m)^( +){re.escape(line)}\n", lambda found: found[0] + "".join(f"{found[1]}{one}\n" for one in more), text
    )
