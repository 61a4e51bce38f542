"""Observe the views of a fresh cluster's record."""

from collections import ChainMap
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace

from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.look import general_for
from nomad_testkit.baseline.merging import written_on
from nomad_testkit.baseline.record import CLOUD, CONFIGURATION, FILES, Group, Record
from nomad_testkit.baseline.views.cloud import cloud_view
from nomad_testkit.baseline.views.comparison import LEAKS
from nomad_testkit.baseline.views.files import OTHER_FILES, PROGRAMS, WRITERS, files_of, script
from nomad_testkit.baseline.views.resources import MASKS
from nomad_testkit.baseline.views.settings import SETTINGS
from nomad_testkit.baseline.wording import without_run_id
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import CheckFailed, HostError, NeedsAccess, headline
from nomad_testkit.files.scripts import sections
from nomad_testkit.provision.terraform.rendered.deployment import Rendered, rendered
from nomad_testkit.redaction import LEAST, redact, remember
from nomad_testkit.results.of_errors import with_results
from nomad_testkit.results.result import Result
from nomad_testkit.runs.run import Run
from nomad_testkit.scenarios.basics.leaks import secrets_of_agents
from nomad_testkit.targets.base import Target, as_target

Views = dict[str, Mapping[str, Group]]

_BOOT_LOGS = """
for log in /var/log/cloud-init-output.log /var/log/*user*data*.log; do printf '\\036%s\\n' "$log"; cat "$log"; done
printf '\\036the journal of cloud-init\\n'; journalctl -b -q -o cat -u 'cloud-*'
printf '\\036end\\n'
"""
_SECONDS = 120.0


def views_without_hosts(run: Run, target: Target, roles: Mapping[str, tuple[str, ...]]) -> Views:
    """Return the views that need only the API and the state; `roles` are those of each group. Raise TestkitError."""
    return _of_resources(run, target, roles, rendered(run, target))


def views_of(cluster: Cluster, record: Record) -> Views:
    """Return all views of a cluster whose hosts are in a record. Raise TestkitError."""
    roles = {name: group.roles for name, group in record.groups.items()}
    views, deployment = {}, None
    if cluster.has("ec2"):
        run, target = Run.find(cluster.run_id), as_target(cluster.target)
        deployment = rendered(run, target)
        views = _of_resources(run, target, roles, deployment)
    secrets = _known_secrets(cluster, deployment)
    files = {}
    for name in roles:
        hosts = [host for host in cluster.own_hosts if host.instance.group == name]
        try:
            group = _files_of(hosts, deployment)
            leaks = {leak: True for host in hosts for leak in _leaks(cluster, host, secrets)}
            files[name] = replace(group, sections={**group.sections, LEAKS: leaks}, roles=roles[name])
        except (HostError, NeedsAccess) as error:
            why = general_for(hosts[0])(redact(headline(error)))
            unseen = dict.fromkeys((PROGRAMS, SETTINGS, OTHER_FILES, WRITERS, LEAKS), why)
            files[name] = Group({}, roles=roles[name], unseen=unseen)
    return {**views, FILES: files}


def standing_leaks(views: Mapping[str, Mapping[str, Group]], differences: Sequence[Difference]) -> list[Result]:
    """Return a failure for each secret in a boot log that is no regression: a baseline does not excuse it.

    It has the id and the values of that regression, so that one acceptance covers both.
    """
    new = {(one.group, one.key) for one in differences if one.section == LEAKS and one.is_loss}
    remedy = "Do not trace or print it, as `set -x` does in user data."
    failures = []
    for name, group in sorted(views.get(FILES, {}).items()):
        for leak in sorted(group.sections.get(LEAKS, ())):
            if (name, leak) not in new:
                loss = Difference(name, LEAKS, leak, None, True, is_loss=True).result()
                cause = f"found {leak} on {name}"
                failures.append(replace(loss, cause=cause, remedy=remedy, is_loss=False, differences=()))
    return failures


def require_no_leak(leaks: Sequence[Result]) -> None:
    """Raise CheckFailed with some of the `standing_leaks`."""
    __tracebackhide__ = True
    if leaks:
        message = [*(leak.cause for leak in leaks), f"remedy: {leaks[0].remedy}"]
        raise with_results(CheckFailed("\n".join(message)), leaks)


def _of_resources(run: Run, target: Target, roles: Mapping[str, tuple[str, ...]], deployment: Rendered | None) -> Views:
    if deployment is None:
        return {CLOUD: cloud_view(target, run.run_id, roles, without_run_id)}
    cloud = cloud_view(target, run.run_id, roles, deployment.general)
    return {CLOUD: cloud, CONFIGURATION: {CONFIGURATION: Group(deployment.sections, written={MASKS: {}})}}


def _files_of(hosts: Sequence[Host], deployment: Rendered | None) -> Group:
    """Return what any host of a group has: which of them keeps a bootstrap token, for example, is a race."""

    def of_one(host: Host) -> Group:
        own = general_for(host)
        return files_of(_run(host, script()), lambda text: own(deployment.anonymous(text) if deployment else text))

    with ThreadPoolExecutor(thread_name_prefix="nomad-testkit-files") as pool:
        groups = list(pool.map(of_one, hosts))
    merged = {name: dict(ChainMap(*(dict(one.sections[name]) for one in groups))) for name in groups[0].sections}
    return replace(groups[0], sections=merged, written=written_on([one.written for one in groups]))


def _run(host: Host, command: str) -> Mapping[str, str]:
    # Unchecked, since the error of a failed command would quote its output.
    output = sections(host.run(command, sudo=True, check=False, timeout=_SECONDS).stdout)
    if "end" not in output:
        raise HostError("needs root")
    return output


def _known_secrets(cluster: Cluster, deployment: Rendered | None) -> dict[str, str]:
    """Return what each secret is, by its longest line."""
    known = dict(deployment.secrets) if deployment else {}
    if cluster.secrets:
        known |= {value: name for name, value in cluster.secrets.values.items() if name.endswith((".token", ".key"))}
    for host in cluster.own_hosts:
        with suppress(HostError, NeedsAccess):  # its own logs cannot be read either, which is reported
            known |= secrets_of_agents(host)[0]
    remember(*known)
    lines = {max(value.splitlines(), key=len, default=""): what for value, what in known.items()}
    return {line: what for line, what in lines.items() if len(line) >= LEAST}


def _leaks(cluster: Cluster, host: Host, secrets: Mapping[str, str]) -> Iterator[str]:
    if not secrets:
        return
    logs = dict(_run(host, _BOOT_LOGS))
    if cluster.has("ec2"):
        logs["the console"] = as_target(cluster.target).console(host.instance)
    for secret, what in secrets.items():
        # Only the first place: the others are mostly copies, and a console is cut off.
        if place := next((place for place, text in logs.items() if secret in text), None):
            yield f"the secret of {what} in {place}"
