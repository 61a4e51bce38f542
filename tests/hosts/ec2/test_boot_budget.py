"""A cloud's hosts boot within the budget of the whole machine."""

from contextlib import ExitStack
from pathlib import Path

import pytest
from support.eventually import eventually
from support.labs.ec2_box import Launch

from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.ec2.indices import STATE
from nomad_testkit.ec2.machines.boot_budget import BootBudget
from nomad_testkit.ec2.machines.layers import LocalImage

WAITS = "#!/bin/sh\nsleep infinity\n"


@pytest.mark.alone
def test_a_host_waits_for_a_slot_and_frees_it_while_its_user_data_waits(debian: LocalImage, tmp_path: Path) -> None:
    with EmbeddedEc2.start(region="us-east-1", images=[debian]) as cloud, ExitStack() as stack:
        launch = Launch(cloud, tmp_path, ImageId=debian.image_id)
        slots = list(iter(BootBudget(STATE)._free_slot, None))
        for slot in slots:
            stack.callback(slot.release)
        first = stack.enter_context(launch(UserData=WAITS))
        eventually("its wait", cloud.log, lambda log: f"{first.instance_id} waits" in log)
        assert first.state == "pending"
        slots[0].release()
        first.await_state("running")
        stack.enter_context(launch()).await_status_ok()
        assert "boots anyway" not in cloud.log()
