from pathlib import Path

import pytest

from nomad_testkit.ec2.machines.nspawn.container import Container


@pytest.mark.parametrize(("base", "only_v2", "allowed"), [(0, True, True), (0, False, False), (65536, True, False)])
def test_only_a_host_whose_tasks_need_it_may_load_programs_into_the_kernel(
    base: int, only_v2: bool, allowed: bool
) -> None:
    host = Container("i-1", "host", Path("/run"), base, True, [], list, only_v2=only_v2)
    (calls,) = (word for word in host.command() if word.startswith("--system-call-filter="))
    assert ("bpf" in calls.split()) is allowed
