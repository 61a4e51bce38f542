"""What the provisioners that deploy an example through an EC2 API share: the run's login, its tags, and the sweep."""

from abc import abstractmethod
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from nomad_testkit.cluster.secrets import LOGIN, RunSecrets
from nomad_testkit.errors import SettingsError
from nomad_testkit.events import Progress
from nomad_testkit.examples.example import Example
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.base import Machines, Provisioner, Request
from nomad_testkit.runs.tags import EXPIRES_TAG, RUN_TAG, expiry_tags
from nomad_testkit.settings import Settings
from nomad_testkit.ssh.keys import write_key_pair
from nomad_testkit.sweep.destroy import sweep
from nomad_testkit.sweep.tag_search import Scope
from nomad_testkit.targets.base import Target, as_target, find_instances, group_of, is_real_account
from nomad_testkit.targets.login.description import Login
from nomad_testkit.wait import Deadline


class Ec2Provisioner(Provisioner):
    """Its machines have the run's key pair and tags."""

    @property
    def target(self) -> Target:
        """The EC2 API."""
        return as_target(self.source)

    def create(self, request: Request) -> Machines:
        """Deploy the request's example."""
        example, run, target, settings = request.example, self.run, self.target, request.settings
        assert example is not None
        if settings.amis and example.uses_modules:
            source = settings.source(f"amis {next(iter(settings.amis))}")
            raise SettingsError(f"{source}: found {example.file}; an AMI for each role needs a Terraform configuration")
        ami = settings.ami or next(iter(settings.amis.values()), example.ami_id)
        user = login_user(example, settings, target, ami)
        if user != example.ssh_user and "ssh_user" in example.declarations:
            example = example.replace(ssh_user=user)
        tags, key_path = expiry_tags(target.time_limit), (example.ssh_private_key_file or run.key_path).absolute()
        context = Context(run, write_key_pair(run.key_path), target, tags, settings, request.progress)
        machines = self.deploy(example, context, request.deadline, request.step)
        return replace(machines, expires=tags.get(EXPIRES_TAG), ssh_user=user, key_path=key_path)

    @abstractmethod
    def deploy(self, example: Example, context: Context, deadline: Deadline, step: Progress) -> Machines:
        """Check that an example can be deployed, and create its resources."""

    def sweep(self, progress: Progress, scope: Scope = Scope.MODULES, **how: Any) -> list[str]:
        """Destroy whatever has the run's tag or is in its journal. Raise TeardownError if something is left."""
        run, client, deadline = self.run, self.target.client, Deadline.after(self.target.teardown_seconds)
        return sweep(client, run.run_id, run.journal, deadline=deadline, progress=progress, scope=scope, **how)


def login_user(example: Example, settings: Settings, target: Target, ami: str | None) -> str:
    """Return the user of an imported AMI, unless the settings name one; else the example's."""
    user = None if "ssh_user" in settings.var else target.login_user(ami)
    return user or example.ssh_user


def jump_host(context: Context) -> str:
    """Return the host through which the user wants to reach an account's hosts; empty for none."""
    return (is_real_account(context.target) and context.settings.aws_jump_host) or ""


def store_login(
    secrets: RunSecrets,
    example: Example,
    context: Context,
    *,
    find_key: Callable[[str], Path | None] = lambda key_pair: None,
    find_users: Callable[[Iterable[str]], dict[str, str]] = lambda images: {},
    bastions: Sequence[str] = (),
) -> RunSecrets:
    """Return the secrets with a login for hosts that the run's key pair alone does not reach. Raise boto3's errors."""
    run, target = context.run, context.target
    hosts = find_instances(target.client("ec2"), {f"tag:{RUN_TAG}": [run.run_id]}).values()
    own, given = run.key_path.absolute(), example.ssh_private_key_file
    files: dict[str, Path | None] = {"": given, f"nomad-testkit-{run.run_id}": own}
    for name in {host.get("KeyName", "") for host in hosts} - files.keys():
        files[name] = given or find_key(name)
    # A single instance may get another group once its role is known.
    keys = {name: files[host.get("KeyName", "")] for host in hosts for name in (group_of(host), host["InstanceId"])}
    login = Login(
        run.run_id,
        dict(target.describe()),
        own_key=str(own),
        keys={name: str(path.absolute()) if path else "" for name, path in keys.items()},
        users=find_users({host["ImageId"] for host in hosts}),
        only_user=context.settings.var.get("ssh_user", ""),
        bastions=list(bastions),
        jump_host=jump_host(context),
        opened=target,
    )
    secrets.add(LOGIN, login.to_json())
    return replace(secrets, login=login)
