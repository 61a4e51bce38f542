"""A reload whose command prints its usage is named as such, and its earlier acceptance still covers it."""

from nomad_testkit.errors import Cause
from nomad_testkit.results.of_errors import from_cause
from nomad_testkit.results.rewordings import reworded
from nomad_testkit.scenarios.actions.reloads import Reloaded, judge_reload
from nomad_testkit.wait import Broken

USAGE = """
Usage:
 kill [options] <pid> [...]

Options:
 <pid> [...]            send signal to every <pid> listed

 -h, --help     display this help and exit
 -V, --version  output version information and exit

For more details see kill(1).
"""
IN_0_10 = (
    "`systemctl reload nomad.service` exited with 1: -h, --help display this help and exit | -V, --version output "
    "version information and exit |  | For more details see kill(1).; it runs `/bin/kill -HUP`"
)


def test_the_start_of_a_usage_text_is_shown_instead_of_its_end() -> None:
    verdict = judge_reload(Reloaded("nomad.service", "/bin/kill -HUP", status=1, log=USAGE))
    assert isinstance(verdict, Broken)
    first, second = verdict.reason.splitlines()
    assert first.endswith("exited with 1: its command prints a usage text; it runs `/bin/kill -HUP`")
    assert second.startswith("its output begins with: Usage: | kill [options]")
    earlier, today = (from_cause(Cause("action-failed", "reload of nomad"), seen) for seen in (IN_0_10, verdict.reason))
    assert tuple(map(reworded, earlier.values)) == today.values
