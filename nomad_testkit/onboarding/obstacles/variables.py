"""The remedies for variables without a value, in Terraform and in Packer."""

import re
from collections.abc import Mapping
from pathlib import Path

from nomad_testkit.onboarding.obstacles.review import TO_FILL_IN, Remedy, Review
from nomad_testkit.onboarding.repository.var_files import is_example, values_in
from nomad_testkit.onboarding.values.choice import Variable
from nomad_testkit.onboarding.values.lines import described, file_for, lines_of
from nomad_testkit.onboarding.values.missing import Missing
from nomad_testkit.redaction import is_secret_name
from nomad_testkit.words import counted

_GOSSIP_KEY = '"$(head -c 32 /dev/urandom | base64)"', "A" * 43 + "="
_UUID = '"$(cat /proc/sys/kernel/random/uuid)"', "0a1b2c3d-0a1b-4c3d-8a1b-0a1b2c3d4e5f"
"""What makes up a secret in a shell, and a sample of its result."""


def add_missing(review: Review, missing: Missing) -> None:
    """List the variables of a configuration or template that have no value, with the lines that give them one."""
    if not missing.variables:
        return
    how, names = missing.how, [one.name for one in missing.variables]
    secret = [one for one in missing.variables if how.prefix and _is_secret(one)]
    plain = [one for one in missing.variables if one not in secret]
    remedies = _in_a_file(review, missing, plain) if plain else []
    if secret:
        exports = [f"export {how.prefix}{one.name}={_made_up(one)}" for one in secret]
        remedies.append(Remedy("set the secret ones in the environment, here and in CI, to values for tests", exports))
    for file in missing.near:
        if not is_example(file) and values_in(file, names).keys() >= set(names):
            remedies.append(review.setting(how.key, review.path(file), action="or use the file that has them all; {}"))
            break
    what = f"{review.name(missing.subject)} has no value for {counted(len(names), 'variable')}: {', '.join(names)}"
    review.add(how.kind, what, *remedies)


def note_placeholders(review: Review, subject: Path, values: Mapping[str, object]) -> None:
    """Point out values that were pasted, but not filled in."""
    if left := [name for name, value in values.items() if TO_FILL_IN in str(value)]:
        review.note_placeholder(f"these variables of {review.name(subject)} are still {TO_FILL_IN}: {', '.join(left)}")


def _in_a_file(review: Review, missing: Missing, variables: list[Variable]) -> list[Remedy]:
    # Nothing can be appended to a JSON document.
    file = file_for(missing, lambda path: path.suffix == ".json" and review.will_exist(path))
    remedies = []
    if lines := lines_of(variables, file):
        action = f"{'add to' if review.will_exist(file) else 'create'} {review.path(file)}"
        remedies.append(
            Remedy(f"{action}, and fill in each {TO_FILL_IN}" if TO_FILL_IN in str(lines) else action, lines)
        )
    for one in (one for one in variables if one.value is None):
        about = f" ({text})" if (text := described(one)) else ""
        why = f"it goes into {one.place}" if one.place else "it has to pass its validation"
        remedies.append(Remedy(f"give {one.name}{about} a value of your own in {review.path(file)}; {why}"))
    if file.resolve() not in map(Path.resolve, [*review.var_files(missing.how.key), *review.new_files]):
        remedies.append(review.setting(missing.how.key, review.path(file), action="and {}"))
    if lines:
        review.new_files.add(file)
    return remedies


def _is_secret(variable: Variable) -> bool:
    """Return whether a variable belongs in the environment; a shell cannot export a name with a dash."""
    declared = variable.declared
    can_be_exported = declared.type in ("", "string") and re.fullmatch(r"\w+", declared.name, re.ASCII) is not None
    return can_be_exported and not variable.is_decided and (declared.sensitive or is_secret_name(declared.name))


def _made_up(secret: Variable) -> str:
    """Return a shell's word for a value that the agents and the variable's validations accept."""
    options = [(TO_FILL_IN, TO_FILL_IN), _UUID, _GOSSIP_KEY]
    if re.search("gossip|encrypt", secret.name.lower()):
        options.insert(0, _GOSSIP_KEY)
    elif re.search(r"(nomad|consul|acl|bootstrap|management)\w*token", secret.name.lower()):
        options.insert(0, _UUID)
    return next((word for word, sample in options if secret.checks.accept(sample)), TO_FILL_IN)
