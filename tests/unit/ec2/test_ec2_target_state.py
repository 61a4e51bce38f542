"""What an instance of an auto scaling group reads of its fate while it shuts down."""

from support.labs.api_lab import Lab

TARGET_STATE = "meta-data/autoscaling/target-lifecycle-state"


def test_only_an_instance_that_its_group_terminates_is_told_so(lab: Lab) -> None:
    ids = {member["InstanceId"] for member in lab.group(lab.template(), 2)["Instances"]}
    for instance_id in ids:
        lab.api.running(instance_id)
    lab.resize(1)
    (kept,) = [member["InstanceId"] for member in lab.members]
    (leaving,) = ids - {kept}
    assert (lab.state(leaving), lab.metadata(leaving, TARGET_STATE)) == ("shutting-down", "Terminated")
    assert lab.metadata(kept, TARGET_STATE) == "InService"
    lab.ec2.terminate_instances(InstanceIds=[kept])
    assert lab.metadata(kept, TARGET_STATE) != "Terminated"
