"""A group is compared with the one that has its Terraform address, whatever the two are called."""

import json
from dataclasses import replace
from datetime import date

import pytest
from support.cases.configurations import write

from nomad_testkit.baseline.comparison import compare
from nomad_testkit.baseline.partners import partners_of
from nomad_testkit.baseline.record import CONFIGURATION, Group, Identity, Record
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.hosts.identities import earlier_addresses
from nomad_testkit.results.acceptances import Accepted, accepting
from nomad_testkit.results.result import DEFECT, FAILED, Result
from nomad_testkit.results.values import located, places_of

WEB, BATCH = (f"module.{name}.aws_autoscaling_group.client" for name in ("web", "batch"))


def record(moved_from=(), **addresses):
    groups = {name: Group({"node": {"node_class": "a"}}, roles=("nomad_clients",)) for name in addresses}
    identities = {name: Identity((one,), moved_from if name == "web" else ()) for name, one in addresses.items()}
    return Record(groups, identities=identities)


def stored(record):
    return Record.from_description(json.loads(json.dumps(record.describe())))


def of_0_8(record):
    resources = {f"resource {one.addresses[0]}": {"max_size": 1} for one in record.identities.values()}
    facts = replace(record, views={CONFIGURATION: {CONFIGURATION: Group(resources)}}).describe()
    return Record.from_description({key: value for key, value in facts.items() if key not in ("identities", "caveats")})


@pytest.mark.parametrize("form", [stored, of_0_8])
@pytest.mark.parametrize(
    ("old", "new", "partners"),
    [
        pytest.param(record(client=WEB), record(batch=BATCH, web=WEB), {"web": "client"}, id="a pool is added"),
        pytest.param(record(batch=BATCH, web=WEB), record(client=WEB), {"client": "web"}, id="a pool is removed"),
        pytest.param(record(batch=BATCH), record((BATCH,), web=WEB, b="a.b"), {"web": "batch"}, id="moved"),
        pytest.param(record(batch=BATCH), record(web=WEB), {"web": "batch"}, id="the only one is renamed"),
        pytest.param(record(client="a.client"), record(batch=BATCH, web=WEB), {}, id="in doubt"),
    ],
)
def test_partners(old, new, partners, form):
    assert partners_of(form(old), new) == partners


def test_a_new_pool_hides_no_loss_and_is_not_compared():
    new = record(batch=BATCH, web=WEB)
    new = replace(new, groups={**new.groups, "web": Group({"node": {"node_class": ""}}, roles=("nomad_clients",))})
    found = compare(stored(record(client=WEB)), new)
    assert [(one.group, one.key) for one in found.losses] == [("web", "node_class")]
    assert found.not_compared == ["the group batch: the baseline does not have it"]


def test_moves_are_followed_in_steps_and_within_modules(tmp_path):
    moved = "moved {{\n from = {}\n to = {}\n}}\n".format
    write(tmp_path / "pool", main=moved("aws_instance.old", "aws_instance.new"))
    main = 'module "b" { source = "./pool" }\n' + moved("module.a", "module.b") + moved("module.z", "module.bb")
    found = earlier_addresses(Module.read(write(tmp_path, main=main)), "module.b.aws_instance.new[1]")
    assert {"module.a.aws_instance.old[1]", "module.a.aws_instance.new[1]", "module.b.aws_instance.old[1]"} == {*found}


@pytest.mark.parametrize(("group", "is_covered"), [("web", True), ("batch", False)])
def test_an_acceptance_follows_its_group(group, is_covered):
    def failure(name, *groups, **earlier_names):
        places = places_of({"nomad_clients": groups}, earlier_names)
        return located(Result(DEFECT, "a", FAILED, values=("found",), hosts=(name,)), places)

    then, now = failure("client", "client"), failure(group, "web", "batch", web=["client"])
    assert bool(accepting(now, [Accepted(then.id, then.values, "Known.")], date.min)) == is_covered


def cluster(**sections):
    sections = {"config nomad": {"Version": "1.11.2"}, **{key.replace("_", " "): one for key, one in sections.items()}}
    return Record({"servers": Group(sections)})


@pytest.mark.parametrize(("version", "is_loss"), [("1.11.3", False), ("1.11.2", True)])
def test_a_new_version_may_retire_metrics(version, is_loss):
    gauges = {f"nomad.{name}": True for name in "ab"}
    new = cluster(config_nomad={"Version": version}, metrics_nomad={"nomad.a": True})
    (lost,) = (one for one in compare(cluster(metrics_nomad=gauges), new).differences if one.key == "nomad.b")
    assert (lost.is_loss, lost.package) == (is_loss, "" if is_loss else "nomad")
