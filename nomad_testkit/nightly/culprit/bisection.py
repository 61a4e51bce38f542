"""Search the changes between the AMIs with trials."""

from functools import cache

from nomad_testkit.amis.mix.changes import Change
from nomad_testkit.amis.mix.likelihood import ranked
from nomad_testkit.amis.mix.shown import change_lines, safe_name, shown_name
from nomad_testkit.nightly.culprit.conclusion import Wording, conclusion
from nomad_testkit.nightly.culprit.investigation import Investigation
from nomad_testkit.nightly.culprit.search import search
from nomad_testkit.nightly.culprit.symptom import Key
from nomad_testkit.nightly.culprit.trials import Bench


def bisect(bench: Bench, keys: frozenset[Key], known: frozenset[Key]) -> Investigation:
    """Find the changes that cause the failures of `keys`; the old AMIs have the `known` ones. Raise as a trial."""
    versions, log = bench.trials.versions, bench.trials.log
    weights = ranked(versions.differences.values(), bench.symptom.text, bench.symptom.evidence)
    bench.trials.workspace.progress(f"searching {len(weights)} changes")
    added = cache(lambda some: bench.added(some).keys)
    found = search(weights, keys, added, lambda some: bench.removed(some).keys)
    caused = [keys.intersection(added(frozenset(some)) or ()) for some in found.proven]

    def lines(change: Change) -> list[str]:
        return change_lines(change, versions.differences[change.role])

    wording = Wording(
        versions.old_name, versions.new_name, safe_name, shown_name, lines, "on the AMI's volumes or attributes"
    )
    return conclusion(found, wording, log[-1], known, len(weights), caused)
