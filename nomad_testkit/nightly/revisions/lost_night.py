"""A last good night that is expected and missing. Without a failure, tonight's regressions would become the baseline.

The failure's value names this one loss, so that a committed acceptance does not cover the next. That name is kept
where the last good night is, and is lost with it.
"""

import secrets

from nomad_testkit.errors import TestkitError, os_errors_as
from nomad_testkit.files.private import private_folder, replace_private
from nomad_testkit.nightly.night import ExampleRun
from nomad_testkit.nightly.revisions.revision import Revision
from nomad_testkit.nightly.revisions.store import Store, committed_baseline
from nomad_testkit.results.acceptances import accepting, utc_today
from nomad_testkit.results.result import FAILED, STEP, Result
from nomad_testkit.targets.embedded.target import EmbeddedTarget

_REMEDY = (
    "Restore the state directory, or name the start with --from-ami or --from-infrastructure. "
    "Otherwise accept this, and the next green night becomes the baseline without a comparison."
)


def is_lost(example: ExampleRun, start: Revision) -> bool:
    """Return whether a night should have found a last good night, and has not. Raise UsageError."""
    project, plan = example.planned
    if not example.request.expect_last_good or example.name:  # a further example may be new
        return False
    if start.exists or start.withheld or start.baseline.file or start.baseline.suites:
        return False
    # Nights with given AMIs, or with only some suites, pass without leaving a last good one.
    if not example.candidate.is_new or not set(plan.whole) <= set(plan.suites):
        return False
    committed = committed_baseline(project.settings)
    is_only_compared = not example.candidate.exists  # as with only jobs, which have no rollout
    return not (is_only_compared and committed and committed.exists())


def lost_night(example: ExampleRun, store: Store) -> Result:
    """Return the failure for a lost night. Raise TestkitError."""
    cause = (
        f"the last good night of {store.name!r} is missing: earlier nights have passed, "
        "but what they kept is lost, as with an evicted cache"
    )
    failures = [
        Result(STEP, "the last good night", FAILED, cause, _REMEDY, (f"it is missing, as first seen by {name}",))
        for name in _names_of_the_loss(example, store)
    ]
    return next((one for one in failures if accepting(one, example.acceptances, utc_today())), failures[-1])


def _names_of_the_loss(example: ExampleRun, store: Store) -> list[str]:
    """List what an acceptance may call this loss; a new acceptance gets the last name."""
    built = example.candidate.built
    if built and example.planned[0].settings.target != EmbeddedTarget.name:
        # Such a runner needs no state. The account has a red night's AMIs until the next night ends.
        return [f"the night of {ami.ami_id}" for ami in (*store.earlier, built[0])]
    with os_errors_as(TestkitError, f"{store.lost_night} cannot be written"):
        if not store.lost_night.exists():
            private_folder(store.lost_night.parent)
            replace_private(store.lost_night, secrets.token_hex(4))
        return [f"the night {store.lost_night.read_text(errors='replace').strip()}"]
