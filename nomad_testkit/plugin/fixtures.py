"""The plugin's fixtures. Each body is a `with` over a context manager that does not depend on pytest."""

import secrets
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

import pytest

from nomad_testkit.errors import PackerError, PreflightError, UsageError
from nomad_testkit.plugin import topologies
from nomad_testkit.plugin.failures import refusal
from nomad_testkit.plugin.session import (
    ASKED_FOR,
    FINISHING,
    ini_files_of,
    join_workers,
    progress_of,
    recipe_of,
    usable_settings,
)
from nomad_testkit.plugin.variants import current_variant
from nomad_testkit.plugin.xdist_credentials import ask_for_roles

if TYPE_CHECKING:
    from pathlib import Path

    from nomad_testkit.agents.clients.consul import ConsulClient
    from nomad_testkit.agents.clients.nomad import NomadClient
    from nomad_testkit.cluster.cluster import Cluster
    from nomad_testkit.cluster.host import Host
    from nomad_testkit.examples.example import Example
    from nomad_testkit.faults import Faults
    from nomad_testkit.operations.vault import Vault
    from nomad_testkit.settings import Settings
    from nomad_testkit.targets import Source, Target
    from nomad_testkit.targets.embedded.registry import Registry


@pytest.fixture(scope="session")
def nomad_settings(pytestconfig: pytest.Config) -> Settings:
    """The plugin's settings: option > environment > ini > default."""
    return usable_settings(pytestconfig)


@pytest.fixture(scope="session")
def nomad_topology(request: pytest.FixtureRequest) -> str:
    """The topology that the test is marked with: ``colocated`` (the default), ``separate`` or ``encrypted``."""
    return str(getattr(request, "param", None) or topologies.unmarked(request.config))


@pytest.fixture(scope="session")
def nomad_example(nomad_settings: Settings, nomad_topology: str) -> Example:
    """The example to deploy; override it in conftest.py."""
    from nomad_testkit.examples.settings import chosen_example

    with _refused_without_traceback():
        if nomad_settings.attach:
            from nomad_testkit.plugin.attaching import attached_example

            return attached_example(nomad_settings)
        return chosen_example(nomad_settings, topologies.TOPOLOGIES[nomad_topology])


@pytest.fixture(scope="session")
def nomad_target(nomad_settings: Settings, pytestconfig: pytest.Config) -> Iterator[Source]:
    """The EC2 that clusters are deployed to, a `Target`, opened at first use."""
    from nomad_testkit.plugin import xdist_cluster
    from nomad_testkit.targets.embedded.built_with import record_builds

    record_builds(nomad_settings.ami, *nomad_settings.amis.values())
    ask_for_roles(pytestconfig)
    variant = current_variant(pytestconfig, "nomad_settings")
    with (
        _refused_without_traceback(),
        xdist_cluster.target(join_workers(pytestconfig), variant, nomad_settings, progress_of(pytestconfig)) as target,
    ):
        yield target


@pytest.fixture(scope="session")
def nomad_cluster(
    nomad_settings: Settings,
    nomad_topology: str,
    nomad_example: Example,
    nomad_target: Target,
    pytestconfig: pytest.Config,
) -> Iterator[Cluster]:
    """A ready cluster deployed from nomad_example, destroyed after its last test."""
    from nomad_testkit.plugin import xdist_cluster
    from nomad_testkit.plugin.waiting import waits_shown

    workers, progress = join_workers(pytestconfig), progress_of(pytestconfig)
    with _refused_without_traceback():
        example, asked = nomad_example, pytestconfig.stash.get(ASKED_FOR, ())
        if nomad_settings.attach:
            from nomad_testkit.plugin.attaching import refuse_topology

            refuse_topology(nomad_settings, asked, nomad_topology)
        else:
            example = nomad_example.with_settings(nomad_settings)  # also if conftest.py overrides it
            topologies.refuse_another(example, asked, nomad_topology)
    with (
        _refused_without_traceback(),
        _interrupted(pytestconfig),
        xdist_cluster.cluster(
            workers, current_variant(pytestconfig), nomad_settings, example, nomad_target, progress
        ) as cluster,
        waits_shown(pytestconfig),
    ):
        if nomad_topology == "separate" and not example.knows_roles and cluster.example is not None:
            with _refused_without_traceback():
                topologies.refuse_another(cluster.example, asked, nomad_topology)
        yield cluster


@pytest.fixture
def nomad_faults(nomad_cluster: Cluster) -> Iterator[Faults]:
    """Injects host and network faults, and undoes them after the test."""
    from nomad_testkit.faults import Faults

    with Faults(nomad_cluster) as faults:
        yield faults


@pytest.fixture(scope="session")
def nomad_fault_seed(nomad_settings: Settings, pytestconfig: pytest.Config) -> int:
    """The seed of the fault sequence: --nomad-fault-seed, or a random one that is printed."""
    if nomad_settings.fault_seed is not None:
        return nomad_settings.fault_seed
    seed = secrets.randbelow(10**9)
    progress_of(pytestconfig)(f"the seed of the faults is {seed}; --nomad-fault-seed {seed} replays them")
    return seed


@pytest.fixture
def nomad_fault_replay(request: pytest.FixtureRequest, nomad_settings: Settings, nomad_fault_seed: int) -> str:
    """The command that replays this test with the same faults, for use in a failure message."""
    config, test = request.config, f"{request.path}::{request.node.nodeid.partition('::')[2]}"
    given = [arg for arg in config.invocation_params.args if str(arg) not in config.args]
    seed = ["--nomad-fault-seed", nomad_fault_seed, "--nomad-fault-time", f"{nomad_settings.fault_time:g}"]
    return shlex.join(map(str, ["pytest", *given, test, *seed]))


@pytest.fixture(scope="session")
def nomad_template(pytestconfig: pytest.Config) -> Path | None:
    """The Packer template for nomad_ami, from the ini key of the same name; None selects the bundled template."""
    with _refused_without_traceback():
        return recipe_of(pytestconfig).template


@pytest.fixture(scope="session")
def nomad_ami(
    nomad_settings: Settings,
    nomad_template: Path | None,
    nomad_target: Target,
    pytestconfig: pytest.Config,
    request: pytest.FixtureRequest,
) -> Iterator[str]:
    """The AMI id from --nomad-ami; without it, Packer builds an AMI that is deleted after the session.

    With --nomad-amis or nomad_builds, a test runs once for each AMI.
    """
    from nomad_testkit.amis.recipe import Recipe
    from nomad_testkit.plugin import xdist_cluster

    workers, progress = join_workers(pytestconfig), progress_of(pytestconfig)
    name = getattr(request, "param", None)
    if nomad_settings.amis:
        yield nomad_settings.amis[name or next(iter(nomad_settings.amis))]
        return
    with _refused_without_traceback():
        recipes = Recipe.every(ini_files_of(pytestconfig))
    if "" not in recipes and not nomad_settings.ami and nomad_template is None:
        building = recipes[name or next(iter(recipes))].built(nomad_settings, target=nomad_target, progress=progress)
        with _refused_without_traceback(), _interrupted(pytestconfig), building as made:
            yield made.ami_id
        return
    if (recipe := recipe_of(pytestconfig)).template != nomad_template:
        recipe = Recipe(nomad_template)
    variant = current_variant(pytestconfig, "nomad_settings", "nomad_template", "nomad_target")
    with (
        _refused_without_traceback(),
        _interrupted(pytestconfig),
        xdist_cluster.ami(workers, variant, nomad_settings, recipe, nomad_target, progress) as ami,
    ):
        yield ami


@pytest.fixture(scope="session")
def nomad_ami_host(
    nomad_settings: Settings, nomad_ami: str, nomad_example: Example, nomad_target: Target, pytestconfig: pytest.Config
) -> Iterator[Host]:
    """An instance of nomad_ami without user data; it uses nomad_example's SSH user."""
    from nomad_testkit.amis.build import launched
    from nomad_testkit.provision.ec2 import login_user

    user = login_user(nomad_example, nomad_settings, nomad_target, nomad_ami)
    how: dict[str, Any] = {"target": nomad_target, "progress": progress_of(pytestconfig)}
    with (
        _interrupted(pytestconfig),
        launched(nomad_settings, nomad_ami, ssh_user=user, **how) as host,
    ):
        yield host


@pytest.fixture
def nomad_api(nomad_cluster: Cluster) -> NomadClient:
    """An API client for the cluster's Nomad leader."""
    return nomad_cluster.nomad


@pytest.fixture
def consul_api(nomad_cluster: Cluster) -> ConsulClient:
    """An API client for the cluster's Consul leader."""
    return nomad_cluster.consul


@pytest.fixture(scope="session")
def nomad_registry(nomad_target: Target, pytestconfig: pytest.Config) -> Registry:
    """The embedded EC2's container registry; hosts can pull the images that you ``load``."""
    from nomad_testkit.targets.embedded.registry import Registry

    with _refused_without_traceback():
        return Registry(nomad_target, progress_of(pytestconfig))


@pytest.fixture
def nomad_vault(nomad_cluster: Cluster, pytestconfig: pytest.Config) -> Iterator[Vault]:
    """An empty Vault dev server for one test, which the cluster's jobs log in to with workload identity."""
    from nomad_testkit.operations.vault import dev_vault

    with _refused_without_traceback(), dev_vault(nomad_cluster, progress=progress_of(pytestconfig)) as vault:
        yield vault


@contextmanager
def _refused_without_traceback() -> Iterator[None]:
    """Show errors that the user can correct as one message, without a traceback."""
    try:
        yield
    except (UsageError, PackerError, PreflightError) as error:
        raise refusal(error) from None


@contextmanager
def _interrupted(config: pytest.Config) -> Iterator[None]:
    """Record an interrupt while the session finishes, when pytest itself would only show a traceback."""
    try:
        yield
    except KeyboardInterrupt:
        if (session := config.stash.get(FINISHING, None)) is None:
            raise
        session.exitstatus = pytest.ExitCode.INTERRUPTED
