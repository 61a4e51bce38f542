"""`bench soak` with real deployments."""

import pytest
from support.command_line import call


@pytest.mark.usefixtures("nothing_left")
def test_a_killed_deployment_leaves_nothing() -> None:
    done = call("bench", "soak", "--runs", "1", "--seed", "9")  # about halfway
    assert done.exit_code == 0, done.output
    assert "nothing was left of any" in done.stdout
