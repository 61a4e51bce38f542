"""The members of public classes that only nomad_testkit itself uses. The reference omits them."""

from pkgutil import resolve_name

from nomad_testkit.cluster.check import Check

_OF_CLIENTS = "product token_header snapshot_path stale guard bootstrap_acls report_writes"
PLUMBING = {
    "Example": """
        declarations given sizing ami_variable can_reapply uses_modules knows_roles rendered
        describe from_description deployed preflight size_variables values render
    """,
    "Cluster": """
        save names former_hosts changes own_hosts wanted_agents unsized_roles
        require_faults_allowed fresh_evidence make_host resize wanted growth missing_rules describe from_description
    """,
    "Host": """
        known_agents aliases forwarders
        survey units rename report_actions adopt_secrets connect_through_shell tunnel_to connect_consul move
    """,
    "audit.Finding": "subjects",
    "Agent": "describe from_description",
    "Job": "follow changes host_name note_verb with_dispatched all_allocations note_tasks",
    "Deployment": "parse goes_on canaries awaits_promotion unhealthy_canaries",
    "Settings": "sources sensitive ami_labels changes_examples has_internet with_line in_force described is_secret",
    "cluster.clients.ConsulClient": f"{_OF_CLIENTS} writable visible_members",
    "cluster.clients.NomadClient": f"""
        {_OF_CLIENTS} sharing has_pages
        execute read_file revert_job scale_job dispatch_job launch_job evaluate_job restart_allocation stat_file
    """,
    "targets.Target": """
        uploads_agents teardown_seconds
        check_capacity login_user interrupt_spot in_place_of_aws keep end most_hosts api_failures lost access describe
    """,
    "checks.Check": "needs_fresh_evidence only_deployed",
    "checks.ClusterView": "missing_rules",
    "audit.AgentFacts": "on_disk tokenless is_token_accepted stop_signal section",
    "audit.ClusterFacts": "observed",
    "audit.HostFacts": "observed_node sections section unit_files",
    "errors.TestkitError": "with_causes",
    "errors.Requirement": "make prove met",
    "faults.Workload": "read_back",
    "faults.FaultStep": "check",
}
"""The members' names, by the path of their class below `nomad_testkit`."""
_OF_BUNDLED_CHECKS = {"observe", "observe_one", "judge", "judge_one", "required_agents"}
"""How a bundled check implements `Check`, whose own section describes that."""


def listed_plumbing() -> dict[type, set[str]]:
    """Return `PLUMBING` by class."""
    return {resolve_name(f"nomad_testkit.{path}"): set(names.split()) for path, names in PLUMBING.items()}


def plumbing(kind: type) -> set[str]:
    """Return the members that the section of a class omits, with those of its bases."""
    omitted = {name for base, names in listed_plumbing().items() if base in kind.__mro__ for name in names}
    if Check in kind.__mro__[1:]:
        omitted |= _OF_BUNDLED_CHECKS
    return omitted
