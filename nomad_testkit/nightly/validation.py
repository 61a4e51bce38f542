"""Let Terraform validate the examples and install their providers, while the night goes on."""

import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from nomad_testkit.interrupts import Expired, expire, termination_raises
from nomad_testkit.nightly.night import ExampleRun, Night
from nomad_testkit.nightly.output.screen import Screen
from nomad_testkit.nightly.preflight import validated
from nomad_testkit.provision.terraform.validation import install_providers
from nomad_testkit.targets.embedded.target import EmbeddedTarget
from nomad_testkit.wait import Deadline, in_background


def validate(examples: Sequence[ExampleRun], screen: Screen, limit: Deadline | None = None) -> None:
    """Validate examples one after the other. Raise TestkitError."""
    for example in examples:
        with example.step("preflight"):
            example.plan = validated(*example.planned, screen.detail, limit)


@contextmanager
def validated_meanwhile(night: Night, examples: Sequence[ExampleRun], screen: Screen) -> Iterator[None]:
    """Validate examples during the build, which an invalid one ends at once. Raise TestkitError."""
    if not (examples and _may_overlap(night)):
        validate(examples, screen)
        yield
        return

    def work(limit: Deadline) -> None:
        try:
            validate(examples, screen, limit)
        except Exception:
            if not limit.passed:
                expire("the configuration is invalid")
            raise

    with in_background(work, "nomad-testkit-validation") as validation:
        try:
            with termination_raises():  # whose end raises a signal that it has postponed
                yield
                validation.exception()
        except Expired:
            if not any(step.name == "preflight" for step in night.failed_steps):
                raise
            night.first.steps[:] = [step for step in night.first.steps if not isinstance(step.error, Expired)]
        validation.result()


@contextmanager
def providers_installed_meanwhile(night: Night) -> Iterator[None]:
    """Install the providers that no validation has; the deployments need them only once pytest has started."""

    def work(limit: Deadline) -> None:
        for project, plan in (one.planned for one in night.touched):
            if plan.deploys and not (plan.versions or night.is_judged_again):
                install_providers(plan.example, project.settings, limit)

    with in_background(work, "nomad-testkit-providers"):
        yield


def _may_overlap(night: Night) -> bool:
    project, plan = night.first.planned
    if threading.current_thread() is not threading.main_thread():  # only that one can be interrupted
        return False
    # On AWS an invalid configuration must cost no instance. A build's own directory is that of the whole process.
    return project.settings.target == EmbeddedTarget.name and not any(one.cwd for one in plan.recipes.values())
