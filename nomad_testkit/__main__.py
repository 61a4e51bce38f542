"""python -m nomad_testkit."""

from nomad_testkit.cli import main

main(prog_name="python -m nomad_testkit")
