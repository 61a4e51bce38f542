"""Build an AMI with Packer for one run, and launch one instance of it; both are deleted at the end of the run."""

import re
import shutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from functools import partial
from pathlib import Path
from typing import Any

from nomad_testkit import substitutions
from nomad_testkit.amis.packer import program as packer
from nomad_testkit.amis.packer.guard import AS_IT_IS
from nomad_testkit.amis.packer.inputs import BUILD, INSTANCE_TYPES
from nomad_testkit.amis.packer.prepared import Prepared
from nomad_testkit.amis.packer.program import Binary, Made, Template
from nomad_testkit.amis.sources import SourceImages
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.secrets import RunSecrets
from nomad_testkit.cluster.simulated import Simulated
from nomad_testkit.deployment.boot import Boot
from nomad_testkit.deployment.readiness import Readiness
from nomad_testkit.deployment.teardown import new_run
from nomad_testkit.downloads.agents import Agent
from nomad_testkit.downloads.agents.mirror import pack
from nomad_testkit.errors import DeployError, PackerError, PreflightError, TestkitError, full_message
from nomad_testkit.events import Progress
from nomad_testkit.examples.roles import Roles
from nomad_testkit.interrupts import deferred
from nomad_testkit.modules.bundle import examples_dir, host_scripts
from nomad_testkit.provision.apply import apply
from nomad_testkit.provision.modules.plan import instance_plan
from nomad_testkit.provision.modules.provisioner import Modules
from nomad_testkit.runs.run import Run
from nomad_testkit.runs.tags import (
    EXPIRES_TAG,
    IMAGE,
    KEPT_TAG,
    KEY_PAIR,
    NEVER,
    RUN_TAG,
    SNAPSHOT,
    expiry_tags,
    tag_list,
    tag_value,
)
from nomad_testkit.settings import Settings
from nomad_testkit.ssh.keys import write_key_pair
from nomad_testkit.sweep.other_regions import copy_clients, destroy_copies, note_regions
from nomad_testkit.sweep.packer_leftovers import ami_name, untagged
from nomad_testkit.targets import remedy_for_ami, require_trusted_builds, without_stored_ami
from nomad_testkit.targets.aws import account
from nomad_testkit.targets.aws.errors import AWS_ERRORS, aws_errors_as, describe_error, is_not_found, unless_missing
from nomad_testkit.targets.aws.patience import patiently
from nomad_testkit.targets.aws.required_reads import require_reads
from nomad_testkit.targets.aws.target import AwsTarget
from nomad_testkit.targets.base import LaunchRequest, Target, find_image, is_real_account, offering, snapshots_of
from nomad_testkit.targets.login.description import Login
from nomad_testkit.targets.network import Instance
from nomad_testkit.wait import Deadline

EXAMPLE = "nomad-consul-ami"
BUILD_SECONDS = 1800.0
"""For one image: on AWS its snapshot alone may take ten minutes."""
_GRACE_SECONDS = 3
"""An embedded EC2 ends with a killed process, and Packer would try for minutes to clean up in it."""


def default_template() -> Path:
    """Return the folder of the bundled template. Raise TestkitError if the installation lacks it."""
    return examples_dir() / EXAMPLE


@dataclass(frozen=True, slots=True)
class BuiltAmi:
    """An AMI that Packer built in this run."""

    ami_id: str
    run_id: str


@contextmanager
def built(
    settings: Settings,
    *,
    target: Target,
    progress: Progress,
    template: Path | None = None,
    only: str | None = None,
    variables: Mapping[str, str] | None = None,
    var_files: Sequence[Path] = (),
) -> Iterator[BuiltAmi]:
    """Build an AMI with Packer and yield it; delete it and its snapshot afterwards, on every exit.

    `template` is any Packer template, by default the bundled one; `only` is a glob that selects one of several builds.
    `variables` and `var_files` are Packer's -var and -var-file. With the setting `keep` nothing is deleted.

    In an AWS account, a copy of the template is built, with the run's name and tags; see `amis.packer`. On the
    embedded target, substitutes stand in for what only the team's account has, such as its subnet.

    Raise PreflightError if no Packer fits or Ansible is missing, UsageError for a wrong variable, no choice among
    several builds or missing consent, PackerError with Packer's output if it rejects the template (before anything is
    created) or the build fails, and TeardownError if something is left.
    """
    require_trusted_builds(target)
    path = template or default_template()
    is_bundled = path.resolve() == default_template().resolve()
    given = Template(path, variables or {}, only or "", var_files)
    prepared, sources, environment = validated(given, settings, target, progress, choose_build=only is None)
    binary, inputs, checked = prepared.choice.binary, prepared.inputs, prepared.checked
    if template is None:
        substitutions.state(f"the bundled template {EXAMPLE} is built, since nomad_template names no other", progress)
    for line in prepared.substitutions():
        substitutions.state(line, progress)
    for source in inputs.ignored(settings):
        progress(f"{source} has no effect on the AMI: {path} declares no variable for it")
    if template and checked and checked.withheld:
        progress(
            f"the build leaves out {', '.join(checked.withheld)} of {path}, so that it cannot replace or pass for "
            "production's AMI; --nomad-allow-outside NAME keeps one"
        )
    for placed in checked.placements.values() if checked else ():
        for line in placed.lines:
            progress(line)
    # The teardown also searches the regions that get a copy.
    for region in sorted({*checked.regions} - {target.region, ""}) if checked else ():
        require_reads(account.clients(region, endpoint_url=target.endpoint_url), region)
    simulated = Simulated(target, progress)
    with (
        _cause_last(),
        new_run(settings, (), target=target, progress=progress, simulated=simulated) as run,
        _with_copies(run, settings, target, progress),
    ):
        name, tags = f"nomad-consul-{run.run_id}", {RUN_TAG: run.run_id, **expiry_tags(target.time_limit)}
        progress(f"building an AMI with Packer {binary.number} as {run.run_id}")
        run.journal.record(IMAGE, name, template=str(path))
        note_regions(run, checked.regions if checked else (), target)
        upload = run.folder / "upload"
        filled = inputs.filled(run.run_id, upload, settings, target, prepared.agents)
        inputs.report(filled, settings, progress, bundled=is_bundled)
        made = Made()
        with (
            _staged(upload, prepared.agents, is_remote=target.endpoint_url is None),
            target.in_place_of_aws() as more,
            prepared.changes.copy(filled, tags) as recipe,
            prepared.ansible.environment(binary.version, environment) as for_ansible,
            _finally(partial(claim, run, made, tags, target), progress),
            substitutions.stand_ins_first(),
            sources.attended() as attendance,
        ):
            complete = {**environment, **more, **for_ansible, **attendance.variables}
            ami = _build(binary, recipe, complete, target, progress, made, attendance.answer_next)
        run.journal.created(IMAGE, name, ami)
        simulated.state(run.run_id)
        if template is None and is_real_account(target):
            _support_tokens(target.client("ec2"), ami, progress)
        yield BuiltAmi(ami, run.run_id)
        if is_real_account(target) and _is_kept(run, settings):
            _keep(run, made, target, progress)


def validated(
    given: Template, settings: Settings, target: Target, progress: Progress, *, choose_build: bool
) -> tuple[Prepared, SourceImages, dict[str, str]]:
    """Let Packer validate a template; return what builds it, its source AMIs and its environment. Raise as `built`."""
    environment = packer.environment(
        endpoint_url=target.endpoint_url, region=target.region, credentials=target.credentials
    )
    allowed = settings.allow_outside or ()
    if "hcp_packer_registry" not in allowed and not (is_real_account(target) and AS_IT_IS in allowed):
        environment["HCP_PACKER_REGISTRY"] = "off"  # environment variables alone make Packer publish a build
    is_bundled = given.path.resolve() == default_template().resolve()
    prepare = partial(Prepared.of, given, settings, target, environment, progress, choose_build=choose_build)
    prepared = prepare()
    on_base_image = is_bundled and fnmatchcase(BUILD.replace("*", "amazon-ebs"), prepared.unnamed.only)
    sources = SourceImages(target, settings, progress, on_base_image, prepared.login, prepared.source_names)

    def validate(prepared: Prepared) -> None:
        # For templates that know no other endpoint than AWS's; data sources may ask it during the validation.
        with (
            target.in_place_of_aws() as more,
            prepared.changes.copy(prepared.unnamed) as recipe,
            sources.attended() as attendance,
        ):
            complete = {**environment, **more, **attendance.variables}
            packer.validate(prepared.choice.binary, recipe, complete, attendance.answer_next)

    return _validated(prepared, validate, partial(prepare, from_path=False), progress), sources, environment


def _validated(
    prepared: Prepared, validate: Callable[[Prepared], None], with_download: Callable[[], Prepared], progress: Progress
) -> Prepared:
    """Validate a template; if an outdated Packer does not know a part of it, use one that is downloaded."""
    try:
        validate(prepared)
        return prepared
    except PackerError as error:
        if not packer.NOT_KNOWN.search(str(error)):
            raise
        if not prepared.choice.is_outdated:
            raise PackerError(f"{error}\n{prepared.choice.limit}") from None
        progress(f"{prepared.choice.binary} does not know all of the template; trying a newer one")
        try:
            newer = with_download()
        except PreflightError as missing:
            raise PackerError(f"{error}\nA newer Packer may know this. {missing}") from None
    validate(newer)
    return newer


@contextmanager
def _cause_last() -> Iterator[None]:
    """End the error of a build with its cause; Packer's last words and the teardown's notes are about the clean-up."""
    try:
        yield
    except PackerError as error:
        if error.log and error.cause and not full_message(error).endswith(error.cause):
            error.add_note(error.cause)
        raise


def _is_kept(run: Run, settings: Settings) -> bool:
    return bool(settings.keep or run.description().get("kept"))


@contextmanager
def _with_copies(run: Run, settings: Settings, target: Target, progress: Progress) -> Iterator[None]:
    """Destroy the copies in other regions, unless the run is left up."""
    has_ended = False

    def end() -> None:
        if not (settings.keep or (has_ended and _is_kept(run, settings))):
            destroy_copies(run, target, lambda line: None)

    with _finally(end, progress):
        yield
        has_ended = True


@contextmanager
def _finally(action: Callable[[], None], progress: Progress) -> Iterator[None]:
    """Do something on every exit, undisturbed by Ctrl-C; if the block has failed, its error stays the first."""
    try:
        yield
    except BaseException as first:
        try:
            with deferred(progress):
                action()
        except TestkitError as error:
            first.add_note(full_message(error))
        raise
    with deferred(progress):
        action()


def _keep(run: Run, made: Made, target: Target, progress: Progress) -> None:
    """Let the AMI of a run that is left up never expire, nor its copies."""
    clients = {target.region: target.client, **copy_clients(run, target)}
    for ami, region in made.images.items():
        try:
            if region in clients:
                keep_image(clients[region]("ec2"), ami, run.run_id)
        except AWS_ERRORS as error:
            progress(f"{ami} keeps the expiry of its run, and `sweep --expired` deletes it: {describe_error(error)}")


def _build(
    binary: Binary,
    template: Template,
    environment: Mapping[str, str],
    target: Target,
    progress: Progress,
    made: Made,
    meanwhile: Callable[[], None],
) -> str:
    """Run Packer. An AMI that an earlier build stored on this machine does not keep it from using the same name."""
    deadline = Deadline.after(BUILD_SECONDS)
    with ExitStack() as hidden:
        while True:
            try:
                return packer.build(
                    binary,
                    template,
                    environment,
                    deadline=deadline,
                    progress=progress,
                    made=made,
                    region=target.region,
                    meanwhile=meanwhile,
                    grace=None if is_real_account(target) else _GRACE_SECONDS,
                )
            except PackerError as error:
                other = re.search(r"existing AMI: (ami-\w+)", str(error))
                if not (other and hidden.enter_context(without_stored_ami(target, other[1]))):
                    raise


def keep_image(ec2: Any, image_id: str, run_id: str) -> None:
    """Let an AMI and its snapshots never expire: Packer tags them with the expiry of its run. Raise boto3's errors."""
    # The policy for Packer allows only tags of a run.
    tags = tag_list({RUN_TAG: run_id, EXPIRES_TAG: NEVER, KEPT_TAG: image_id})

    def tag() -> None:
        image = ec2.describe_images(ImageIds=[image_id]).get("Images") or [{}]
        ec2.create_tags(Resources=[image_id, *snapshots_of(image[0])], Tags=tags)

    patiently(tag)


@contextmanager
def launched(settings: Settings, ami: str, *, ssh_user: str, target: Target, progress: Progress) -> Iterator[Host]:
    """Launch one instance of an image without user data and yield its host; terminate it afterwards, on every exit.

    Raise DeployError, BrokenError or WaitTimeout if SSH does not work, and TeardownError if something is left.
    """
    deadline = Deadline.after(settings.timeout)
    facts = _image(target, ami)
    hosts: list[Host] = []
    with new_run(settings, hosts, target=target, progress=progress) as run:
        progress(f"launching {ami} ({facts.get('Name', '')}) as {run.run_id}")
        kind = INSTANCE_TYPES.get(facts.get("Architecture", ""), INSTANCE_TYPES["x86_64"])
        network = offering(target.client("ec2"), target.network(), [kind])
        target.check_capacity([LaunchRequest("image", 1, kind, ami, subnets=network.subnets[:1])], progress=progress)
        steps = instance_plan(
            run_id=run.run_id,
            network=network,
            image_id=ami,
            instance_type=kind,
            public_key=write_key_pair(run.key_path),
            inbound_cidrs=target.inbound_cidrs,
            more_tags=expiry_tags(target.time_limit),
        )
        apply(steps, target.client, run.journal, deadline=deadline)
        secrets = None
        if settings.aws_jump_host and isinstance(target, AwsTarget) and target.reach(network.subnets[0]).is_closed:
            key = str(run.key_path.absolute())
            login = Login(run.run_id, target.describe(), key, {"image": key}, only_user=ssh_user, opened=target)
            secrets = replace(
                RunSecrets.empty(run.secrets_path), login=replace(login, jump_host=settings.aws_jump_host)
            )

        def make(instance: Instance) -> Host:
            address = target.address(instance)
            hosts.append(Host(instance, address=address, ssh_user=ssh_user, key_path=run.key_path, secrets=secrets))
            return hosts[-1]

        boot = Boot(f"{ami} as {run.run_id}", deadline, say=progress)
        with Readiness(Modules(run, target), boot, Roles(()), make) as readiness:
            (host,) = readiness.await_hosts({"image": 1})
        # Wait for cloud-init to set up users; its own failure is not this function's business.
        host.run("cloud-init status --wait", timeout=deadline.remaining(), check=False)
        yield host


@contextmanager
def _staged(folder: Path, agents: Sequence[Agent], *, is_remote: bool) -> Iterator[Path]:
    """Yield a folder with the files to upload: the host scripts, and the agents as zip files."""
    folder.mkdir()
    try:
        for script in host_scripts():
            shutil.copy(script, folder)
        for agent in agents:
            pack(agent, folder / f"{agent.name}.zip", compressed=is_remote)
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def _support_tokens(ec2: Any, ami: str, progress: Progress) -> None:
    """Tell AWS that the image's programs know version 2 of the metadata service, so that its hosts require it."""
    try:
        ec2.modify_image_attribute(ImageId=ami, ImdsSupport={"Value": "v2.0"})
    except AWS_ERRORS as error:
        progress(f"hosts of {ami} have both versions of the metadata service: {describe_error(error)}")


def _image(target: Target, ami: str) -> Mapping[str, Any]:
    with aws_errors_as(DeployError, f"{ami} could not be described"):
        image = find_image(target.client("ec2"), ami)
    if image is None:
        expected = f"expected one of that region (--nomad-ami){remedy_for_ami(target, ami)}"
        raise DeployError(f"found no AMI {ami} in {target.region}; {expected}")
    return image


def claim(run: Run, made: Made, tags: Mapping[str, str], target: Target) -> None:
    """Give the run's tags to what Packer made, however the build ended: the teardown finds it by these.

    Raise DeployError, after all have been tried, with the AMIs that stay.
    """
    if made.images:
        run.amend({"amis": made.images})
    note_regions(run, {*made.regions, *made.images.values()}, target)
    faults = []
    for region, client in {target.region: target.client, **copy_clients(run, target)}.items():
        ec2 = client("ec2")
        amis = [ami for ami, where in made.images.items() if where == region]
        try:
            if is_real_account(target):
                amis += _unreported(ec2, run.run_id, tags)
        except AWS_ERRORS as error:
            faults.append(f"{region} cannot be searched for what Packer left: {describe_error(error)}")
        for ami in dict.fromkeys(amis):
            try:
                tag = partial(_tag, ec2, ami, tags)
                # AWS may still list an AMI that Packer has deleted, and not yet know one that Packer has reported.
                patiently(tag if ami in made.images else partial(unless_missing, tag))
            except AWS_ERRORS as error:
                where = f"in {region} or another account" if is_not_found(error) else f"in {region}"
                faults.append(
                    f"{ami} cannot be tagged, and stays {where} until you deregister it: {describe_error(error)}"
                )
    if faults:
        raise DeployError("\n".join(faults))


def _unreported(ec2: Any, run_id: str, tags: Mapping[str, str]) -> list[str]:
    """List the run's AMIs, which a failed build does not report; deal with its other untagged resources."""
    for pair in untagged(ec2, KEY_PAIR, run_id):
        ec2.delete_key_pair(KeyName=pair["KeyName"])
    for snapshot in untagged(ec2, SNAPSHOT, run_id):
        unless_missing(partial(ec2.create_tags, Resources=[snapshot["SnapshotId"]], Tags=tag_list(tags)))
    return [*(image["ImageId"] for image in untagged(ec2, IMAGE, run_id)), *_named_amis(ec2, run_id)]


def _named_amis(ec2: Any, run_id: str) -> list[str]:
    """List the AMIs with the name of a run. Raise boto3's errors."""
    filters = [{"Name": "name", "Values": [ami_name(run_id, "*")]}]
    return [image["ImageId"] for image in ec2.describe_images(Owners=["self"], Filters=filters).get("Images", ())]


def _tag(ec2: Any, ami: str, tags: Mapping[str, str]) -> None:
    image = find_image(ec2, ami) or {}
    if tag_value(image.get("Tags", ()), RUN_TAG) != tags[RUN_TAG]:
        ec2.create_tags(Resources=[ami], Tags=tag_list(tags))
        # Once tagging has worked, AWS knows the AMI.
        if snapshots := snapshots_of(image or find_image(ec2, ami) or {}):
            patiently(partial(ec2.create_tags, Resources=snapshots, Tags=tag_list(tags)))
