"""A whole night: build the AMI, test it and its cluster, and rehearse the rollout from the last good AMI."""

from __future__ import annotations

import re
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import redirect_stdout
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from nomad_testkit.cli.group import FAILED, answer, json_option, main, say
from nomad_testkit.cli.options import not_empty, settings_options
from nomad_testkit.errors import TestkitError, UsageError
from nomad_testkit.files.orphans import terminated_if_orphaned
from nomad_testkit.settings import DEPLOYING, Settings
from nomad_testkit.substitutions import closing_lines, collected, unused_image

if TYPE_CHECKING:
    from nomad_testkit.amis.keep import NightlyAmi, NightlyAmis

_SUITE = "nomad_testkit.suite"
_NAME = re.compile(r"[\w .:/=+@-]{1,128}")
"""What the value of a tag may have in every service of AWS."""
_STDERR = 2
_NARROWING = ("keyword", "lf", "collectonly", "setuponly", "setupplan")
"""pytest's options with which a session passes without the whole job."""


@main.command(short_help="Build the AMI, test it, and rehearse its rollout.")
@click.argument("pytest_options", nargs=-1, metavar="[-- PYTEST_OPTION...]")
@click.option("--name", help="The name under which AMIs are kept (default: the current directory's name).")
@click.option(
    "--suite", "suites", multiple=True, metavar="MARK", callback=not_empty, help="Run only this suite; can be repeated."
)
@settings_options(*DEPLOYING, "example", "timeout", "artifacts")
@json_option
def nightly(
    pytest_options: tuple[str, ...], name: str | None, suites: tuple[str, ...], as_json: bool, **given: Any
) -> None:
    """Build the project's AMI, run the ami, rollout, audit, cluster and reboot suites, and write one report.

    Settings such as nomad_example and nomad_template come from pytest's configuration and nomad-testkit.ini. The
    rollout starts from the AMI of the last night that passed; the first night has none. Only that AMI and tonight's are
    kept. With --ami, nothing is built, kept or deleted.
    """
    from nomad_testkit.amis.keep import NightlyAmis
    from nomad_testkit.plugin.asking import configuration
    from nomad_testkit.plugin.audit_hooks import waivers_of
    from nomad_testkit.plugin.session import load_settings, recipe_of
    from nomad_testkit.runs.substituted import forget_substitutions, store_substitutions, stored_substitutions

    if name is not None and not _NAME.fullmatch(name):
        raise UsageError(f"--name: found {name!r}, expected 1 to 128 letters, digits, spaces and _.:/=+@-")
    name = name or "".join(_NAME.findall(Path.cwd().name))[:128] or "default"
    options = [*_as_options(given), *pytest_options]
    with redirect_stdout(sys.stderr):
        config = configuration("--pyargs", _SUITE, *options)
    settings, recipe = load_settings(config), recipe_of(config)
    waivers_of(config)  # a wrong one is refused before the build
    for moot in ("attach", "keep"):
        if getattr(settings, moot):
            raise UsageError(f"{settings.source(moot)}: a nightly run deploys and destroys its clusters; leave it out")
    plugins = config.pluginmanager.list_name_plugin()
    overridden = any(file.endswith("conftest.py") and hasattr(plugin, "nomad_example") for file, plugin in plugins)
    marks = _marks(settings, has_cluster=bool(settings.example or overridden or not recipe.template))

    amis = NightlyAmis.of(settings, name, say)
    earlier = amis.every()
    good = earlier[-1] if earlier and earlier[-1].passed else None
    if old := settings.from_ami or (good.ami_id if good and good.ami_id != settings.ami else None):
        options.insert(0, f"--nomad-from-ami={old}")
    else:
        say(f"no rollout: no other AMI has passed a night of {name!r} yet; --from-ami names one to start from")
    if old and not (suites or settings.from_ami):  # nobody asked for it, and a single server cannot be rolled
        options.insert(0, "--nomad-may-skip=rollout")
    report = settings.report or settings.artifacts / "report.html"
    options[:0] = ["-m", " or ".join(suites or marks), "-ra", f"--nomad-report={report}"]
    options.insert(0, f"--junitxml={settings.artifacts / 'junit.xml'}")
    options.insert(0, f"--nomad-substitutions={settings.artifacts}")
    forget_substitutions(settings.artifacts)
    if settings.ami:
        say(f"no build: {settings.source('ami')} names the AMI to test")
        new, passed = settings.ami, _passes(settings.ami, options, settings.artifacts, quiet=as_json)
        outcome = new
    else:
        with collected() as of_build:
            built = amis.build(recipe.built)
        store_substitutions(settings.artifacts, of_build)
        new, passed = built.ami_id, _judge(amis, built, options, settings.artifacts, quiet=as_json)
        narrowed = any(config.getoption(option, None) for option in _NARROWING)
        partial = bool(suites) or narrowed or any(option.startswith("-m") for option in pytest_options)
        outcome = f"{new} is kept until the next night" + (", since only some tests ran" if passed else "")
        if passed and not partial:
            amis.mark_good(built)
            good, outcome = built, f"{new} is the last good AMI of {name!r}"
        for ami in earlier:
            if ami.ami_id != settings.from_ami and ami != good:
                amis.delete(ami)
    lines = [f"{'passed' if passed else 'failed'}: {outcome}", f"report: {report}"]
    if old and not passed:
        lines.append(f"`nomad-testkit ami diff {old} {new}` shows what has changed")
    facts = {"passed": passed, "ami": new, "from_ami": old, "suites": suites or marks, "report": str(report)}
    lines += closing_lines(substituted := stored_substitutions(settings.artifacts))
    answer({**facts, "substitutions": substituted}, "\n".join(lines), as_json=as_json)
    click.get_current_context().exit(0 if passed else FAILED)


def _as_options(given: Mapping[str, Any]) -> list[str]:
    """Turn this command's options into pytest's."""
    return [
        f"--nomad-{name.replace('_', '-')}" + ("" if value is True else f"={value}")
        for name, values in given.items()
        for value in (values if isinstance(values, tuple) else (values,))
        if value
    ]


def _marks(settings: Settings, *, has_cluster: bool) -> list[str]:
    """Choose the suites that fit the example, and refuse one that cannot be deployed before an AMI is built."""
    from nomad_testkit.examples.settings import chosen_example
    from nomad_testkit.plugin.topologies import DEFAULT, TOPOLOGIES, mark_for
    from nomad_testkit.provision.terraform.guards.preflight import preflight

    if not has_cluster:
        say("only the AMI is tested: the bundled cluster may not fit it, and nomad_example names no other")
        return ["ami"]
    example = chosen_example(settings, TOPOLOGIES[DEFAULT])
    example.preflight(settings.terraform)
    preflight(example, settings)
    return ["ami", "rollout", "audit", mark_for(example) if example.security.lacking else "encrypted", "reboot"]


def _judge(amis: NightlyAmis, new: NightlyAmi, options: Sequence[str], artifacts: Path, *, quiet: bool) -> bool:
    """Return whether the suites pass on a new AMI; delete it if they come to no verdict."""
    from nomad_testkit.interrupts import deferred

    try:
        return _passes(new.ami_id, [f"--nomad-ami={new.ami_id}", *options], artifacts, quiet=quiet)
    except BaseException:
        with deferred(say):
            amis.delete(new)
        raise


def _passes(ami: str, options: Sequence[str], artifacts: Path, *, quiet: bool) -> bool:
    """Run the suites, and return whether they pass on clusters that have the AMI."""
    from nomad_testkit.runs.substituted import stored_substitutions

    passed = run_suites(options, quiet=quiet)
    if passed and unused_image(ami) in stored_substitutions(artifacts):
        say(f"the night fails, since no host of the cluster has {ami}; give the hosts their AMI from a variable")
        return False
    return passed


def run_suites(options: Sequence[str], *, quiet: bool) -> bool:
    """Run the bundled suites in one session of pytest, and return whether they pass; `quiet` spares standard output.

    Raise TestkitError if it comes to no verdict, and KeyboardInterrupt once it has cleaned up.
    """
    command = [sys.executable, "-m", "pytest", "--pyargs", _SUITE, *options]
    with (
        # In its own session, so that Ctrl-C reaches it once, from here.
        subprocess.Popen(command, stdout=_STDERR if quiet else None, start_new_session=True) as process,
        terminated_if_orphaned(process.pid),
    ):
        try:
            status = process.wait()
        except KeyboardInterrupt:
            process.send_signal(signal.SIGINT)
            process.wait()
            raise
    if status not in (0, FAILED):
        raise TestkitError(f"pytest exited with status {status}, expected passed or failed tests; see above")
    return status == 0
