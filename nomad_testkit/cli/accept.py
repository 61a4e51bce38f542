"""Accept failures of a night, in files of the repository."""

import os
from datetime import datetime
from pathlib import Path

import click

from nomad_testkit.cli.group import answer, json_option, main
from nomad_testkit.cli.options import not_empty
from nomad_testkit.errors import UsageError
from nomad_testkit.settings import table
from nomad_testkit.settings.ini_files import IniFiles
lazy from nomad_testkit.nightly.accepting import chosen_failures
lazy from nomad_testkit.results.acceptances import utc_today
lazy from nomad_testkit.results.accepted_file import FOLDER, accepted_file, add_accepted


@main.command(short_help="Accept a night's failures, each with its value.")
@click.argument("ids", nargs=-1, metavar="[ID...]")
@click.option("--all", "everything", is_flag=True, help="Accept all failures of the verdict.")
@click.option("--reason", required=True, callback=not_empty, help="Why they do not stop a release.")
@click.option(
    "--until",
    type=click.DateTime(["%Y-%m-%d"]),
    metavar="YYYY-MM-DD",
    help="The last day on which this applies, in UTC.",
)
@click.option(
    "--from",
    "verdict",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="A night.json, such as a downloaded one (default: that of the last night here).",
)
@json_option
def accept(
    ids: tuple[str, ...], everything: bool, reason: str, until: datetime | None, verdict: Path | None, as_json: bool
) -> None:
    """Add the last failures and regressions to nomad-accepted/, one file for each; commit them with your change.

    A night prints each failure's ID. An acceptance covers that subject with the items that the night found, and nothing
    worse. A failed build, or a cluster that does not form, cannot be accepted.
    """
    if everything == bool(ids):
        raise UsageError("expected either the ids of failures, or --all; a night.json is given with --from")
    last_day = until.date() if until else None
    if last_day and last_day < utc_today():
        raise UsageError(f"--until: found {last_day}, expected {utc_today()} or a later day")
    verdict = verdict or _artifacts() / "night.json"
    file = accepted_file(Path.cwd())
    added = add_accepted(file, chosen_failures(verdict, ids, reason, last_day))
    lines = []
    for one in added:
        where = f" in {one.example}" if one.example else ""
        lines.append(f"accepted {one.id}{where}: {one.subject}: {'; '.join(one.values or ())}")
    files = list(dict.fromkeys(str(one.file) for one in added))
    # Scripts pass `file` to `git add`, so it has to exist and to hold all that is new.
    written = place if (place := file.with_name(FOLDER)).exists() else file
    lines.append(
        f"wrote {written}; review and commit it" if added else f"{verdict} has no failure that is not accepted yet"
    )
    facts = {"file": str(written), "files": files, "accepted": [one.id for one in added]}
    answer(facts, "\n".join(lines), as_json=as_json)


def _artifacts() -> Path:
    others = [setting.name for setting in table() if setting.name != "artifacts"]
    return IniFiles.find(Path.cwd()).settings({}, os.environ, skip=others).artifacts
