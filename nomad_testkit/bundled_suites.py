"""The one table of the bundled suites and their modules, in the order in which a night lists them."""

from dataclasses import dataclass

OWN_TESTS = "nomad_tests"
"""The marker that a night gives the tests of the setting of this name."""


@dataclass(frozen=True)
class Module:
    """A file of `nomad_testkit.suite`."""

    name: str
    """Empty for the project's own tests."""
    activity: str = ""
    """What a night prints when the module begins."""
    own_subject: str = ""
    """Why it cannot test the cluster of --nomad-attach."""
    disruption: int = 0
    """If it adds or restarts hosts or agents of the session's cluster, its turn among the modules that do."""
    needs_night: bool = False


@dataclass(frozen=True)
class Suite:
    """The tests that one marker selects."""

    name: str
    meaning: str
    modules: tuple[Module, ...] = ()
    is_nightly: bool = True
    is_on_request: bool = False
    """Whether only its name collects it: a new rule must fail no other selection, and nobody expects a reboot."""
    may_be_left: bool = False
    """Whether a review may leave it to the night."""
    runs_on_start: bool = True
    """Whether it runs when a night has to record the revision that it starts from."""


AMI = Module("test_ami", "inspecting an instance of the AMI", "tests an AMI on an instance of its own")
ROLLOUT = Module(
    "test_rollout", "upgrading a cluster of the earlier version", "deploys a cluster from --nomad-from-ami"
)
COMPARE = Module("test_compare", "recording how the new cluster behaves")
AUDIT = Module("test_audit", "auditing its hosts and agents")
BOOT = Module("test_boot", "booting the AMI's own kernel", disruption=1)
BASICS = Module("test_basics", "using each basic function, and restarting the agents", disruption=2)
REBOOT = Module("test_reboot", "rebooting its hosts", disruption=3)
_CLUSTER = Module("test_cluster", "checking its quorum, and running jobs")
_TERRAFORM = Module("test_terraform")

UPGRADE = f"{ROLLOUT.name}::test_the_upgrade_destroys_nothing"
"""The subject of the test that judges Terraform's plan."""
JOBS_TEST = f"{_CLUSTER.name}::test_the_examples_jobs_run"
"""The subject of the test that judges the project's jobs."""

SUITES = (
    Suite("ami", "an AMI, tested on one instance", (AMI,), may_be_left=True),
    Suite(
        "rollout",
        "a cluster whose hosts are replaced under traffic, from --nomad-from-ami to --nomad-ami",
        (ROLLOUT,),
        may_be_left=True,
        runs_on_start=False,  # it would need an even older revision
    ),
    Suite(
        "compare",
        "a cluster that must have lost nothing since --nomad-baseline; runs only if -m mentions this marker",
        (COMPARE,),
        is_on_request=True,
    ),
    Suite(
        "audit",
        "the audit rules, on any cluster; the bundled ones run only if -m mentions this marker",
        (AUDIT,),
        is_on_request=True,
    ),
    Suite(
        "colocated",
        "the main job: a cluster with Nomad and Consul servers on the same hosts, or Nomad alone",
        (_CLUSTER, _TERRAFORM),
    ),
    Suite(
        "separate",
        "a cluster with Nomad and Consul servers on separate hosts",
        (_CLUSTER, _TERRAFORM, Module("test_separate")),
    ),
    Suite(
        "encrypted",
        "a cluster with TLS, encrypted gossip and ACLs on both agents",
        (_CLUSTER, Module("test_encrypted")),
    ),
    Suite(
        OWN_TESTS,
        "a test of the setting nomad_tests; a night adds this marker",
        (Module("", "running your own tests"),),
    ),
    Suite(
        "basics",
        "each basic function of a deployed cluster, used once; the bundled tests run only if -m mentions this",
        (BASICS, Module("test_timers", disruption=4, needs_night=True)),
        is_on_request=True,
        may_be_left=True,
    ),
    Suite(
        "reboot",
        "a cluster whose hosts must survive a reboot; the bundled tests run only if -m mentions this marker",
        (REBOOT,),
        is_on_request=True,
        may_be_left=True,
    ),
    Suite(
        "boot",
        "a client that boots its AMI's own kernel in QEMU; the bundled tests run only if -m mentions this marker",
        (BOOT,),
        is_on_request=True,
        may_be_left=True,
        runs_on_start=False,  # it may take many minutes
    ),
    Suite("faults", "a cluster that must recover from agent, instance and network faults", is_nightly=False),
    Suite(
        "linearizability",
        "a cluster whose Consul KV must stay linearizable under a sequence of faults",
        is_nightly=False,
    ),
    Suite(
        "operations",
        "a cluster that is drained, scaled, replaced and restored while it runs",
        (
            Module("test_backups", own_subject="deploys two clusters of its own"),
            Module("test_upgrade", own_subject="deploys a cluster with an older Consul"),
        ),
        is_nightly=False,
    ),
    Suite(
        "connected",
        "an existing cluster from `nomad-testkit connect`; run these with --nomad-attach NAME",
        is_nightly=False,
    ),
)
_MODULES = {module.name: module for suite in SUITES for module in suite.modules}


def module_named(name: str) -> Module:
    """Return a module's row, or the defaults if it needs none."""
    return _MODULES.get(name) or Module(name)
