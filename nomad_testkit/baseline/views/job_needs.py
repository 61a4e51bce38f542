"""Which facts of a Nomad client a job asks for."""

from nomad_testkit.baseline.record import Facts, Value
from nomad_testkit.baseline.views.delta import items_of
from nomad_testkit.baseline.views.job_facts import STEP


def asks_for(job: Facts, key: str, value: Value) -> bool:
    """Return whether a job can only run on a node that has a fact."""
    settings = {(name.rpartition(STEP)[2], item) for name, some in job.items() for item in items_of(some)}
    kind, _, name = key.partition(".")
    if key == "node_pool":
        return ("node_pool", value) in settings
    if key == "datacenter":
        return value in str(job.get("datacenters")).split()
    if kind == "host_volume":
        return ("source", name) in settings
    if key.startswith("driver "):
        return ("driver", key.split()[1]) in settings
    target = "${node.class}" if key == "node_class" else f"${{{key}}}"
    return any(setting == "constraint" and target in text for setting, text in settings)
