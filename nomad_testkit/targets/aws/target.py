"""An AWS account as a target: named by the user, and checked before anything is created."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import asdict, dataclass
from typing import Any, ClassVar

from nomad_testkit.errors import DeployError, PreflightError, Requirement, TestkitError, UsageError
from nomad_testkit.targets.aws import cost, permissions, quotas
from nomad_testkit.targets.aws.account import AwsSession, Identity
from nomad_testkit.targets.aws.errors import aws_errors_as
from nomad_testkit.targets.aws.network import (
    chosen_network,
    describe_network,
    described_subnets,
    source_blocks,
    unreachable_launches,
)
from nomad_testkit.targets.aws.profiles import handed_over
from nomad_testkit.targets.aws.required_reads import require_reads
from nomad_testkit.targets.aws.routes import Reach, reaches
from nomad_testkit.targets.base import LaunchRequest, OnEc2, find_image, offering
from nomad_testkit.targets.network import Network, Subnet
lazy from nomad_testkit.events import Progress
lazy from nomad_testkit.examples.example import Example
lazy from nomad_testkit.settings import Settings
lazy from nomad_testkit.targets.network import Instance

ACCOUNT_OPTION = "--nomad-aws-account"
_SMALLEST = "nomad-testkit up nomad-consul-colocated-cluster --servers 1 --clients 1"
_TYPE = "t3.micro"
_PROVES = "that instances launch, join and are destroyed without a trace there, which only a real run shows"


@dataclass(frozen=True, slots=True)
class Choices:
    """The choices of one session, without secrets, which its other processes adopt."""

    account: str
    region: str
    endpoint_url: str | None
    vpc: str | None
    inbound_cidrs: tuple[str, ...]
    ami: str | None
    budget: float | None
    max_time: float
    sources: Mapping[str, str]
    """The origin of each choice, for messages."""

    @property
    def has_jump_host(self) -> bool:
        """Whether the user has named one."""
        return "aws_jump_host" in self.sources


class AwsTarget(OnEc2):
    """One region of the account that the user named."""

    name: ClassVar[str] = "aws"
    is_real_account: ClassVar[bool] = True
    uploads_agents: ClassVar[bool] = True
    own_image: ClassVar[None] = None
    teardown_seconds: ClassVar[float] = 600.0
    """AWS takes a minute or two to terminate an instance, and then deletes its network interface."""

    def __init__(self, session: AwsSession, choices: Choices) -> None:
        self._session, self._choices = session, choices
        self.region, self.endpoint_url = choices.region, choices.endpoint_url
        self.inbound_cidrs, self.time_limit = choices.inbound_cidrs, choices.max_time
        self.has_jump_host = choices.has_jump_host
        self._skips_permissions = False

    @property
    def credentials(self) -> Mapping[str, str] | None:
        """The session of a profile with MFA, or else None; `in_place_of_aws` hands over credentials of any kind."""
        return self._session.variables() or None

    @classmethod
    @contextmanager
    def open(cls, settings: Settings, *, progress: Progress) -> Iterator[AwsTarget]:
        """Check the account of the credentials and yield it as a target, if the settings name this account.

        Raise UsageError if the user has to change the credentials, account, region, VPC or source address,
        PreflightError if the account lacks permissions, and DeployError if it refuses to answer.
        """
        region = settings.region if settings.source("region") != "default" else None
        session = AwsSession(region, endpoint_url=settings.aws_endpoint_url, record=settings.record)
        identity = session.identity()
        refuse_another_account(identity, settings)
        target = cls(session, _choices(settings, session, identity))
        with aws_errors_as(DeployError, f"account {identity.account} could not be checked in {session.region}"):
            target._look(identity, progress, settings)
        yield target

    @classmethod
    @contextmanager
    def attach(cls, description: Mapping[str, Any]) -> Iterator[AwsTarget]:
        """Use the account that another process has checked, with this process's own credentials.

        Raise UsageError if these belong to another account.
        """
        facts = {**description, "inbound_cidrs": tuple(description["inbound_cidrs"])}
        del facts["name"]
        choices = Choices(**facts)
        session = AwsSession(choices.region, endpoint_url=choices.endpoint_url)
        identity = session.identity()
        if identity.account != choices.account:
            raise UsageError(
                f"found AWS credentials of the account {identity.account} ({identity.arn}); expected those of "
                f"{choices.account}, where the cluster is: choose another profile (AWS_PROFILE)"
            )
        yield cls(session, choices)

    def _look(self, identity: Identity, progress: Progress, settings: Settings) -> None:
        """Check the network and permissions, and report them. Raise UsageError or PreflightError."""
        require_reads(self.client, self.region)  # a real call cannot be wrong, so no setting skips these
        network = self.network()

        def remark(line: str) -> None:
            progress(f"AWS preflight: {line}")

        remark(
            f"account {identity.account} in {self.region}, as {identity.arn} (credentials: "
            f"{self._session.credentials_source}){f' at {self.endpoint_url}' if self.endpoint_url else ''}"
        )
        remark(f"{describe_network(network)}; the hosts admit {', '.join(self.inbound_cidrs)}")
        if not self.has_jump_host and self.reach(network.subnets[0]).is_closed:
            remark(
                f"no subnet of {network.vpc_id} is public: none has a route to an internet gateway, so nothing reaches "
                "a public address there; name a jump host (--nomad-aws-jump-host HOST), or choose another VPC"
            )
        missing = permissions.missing_permissions(
            self.client,
            identity,
            region=self.region,
            vpc_id=network.vpc_id,
            context=settings.aws_context,
            remark=remark,
        )
        self._skips_permissions = settings.aws_skip_permissions
        if missing := self._unless_skipped(missing, remark):
            raise PreflightError(missing, where=f"{identity.arn} in account {identity.account}")
        end = self._session.credentials_end()
        if end.seconds is not None and end.seconds < self.time_limit:
            remark(
                f"these credentials expire in {end.seconds:.0f} s, before the time limit of a cluster "
                f"({self.time_limit:.0f} s, --nomad-aws-max-time): they could not destroy it then; "
                "log in again, or set a shorter limit"
            )
        elif end.unknown:
            remark(
                "these are credentials of a session that does not say when it ends: it must last as long as a cluster "
                f"({self.time_limit:.0f} s, --nomad-aws-max-time), and a few minutes more"
            )

    def _unless_skipped(self, missing: list[Requirement], remark: Progress) -> list[Requirement]:
        """Return what is missing, or only report it if the user does not want permissions to be checked."""
        if not self._skips_permissions:
            return missing
        for permission in missing:
            remark(f"ignored ({self._source('aws_skip_permissions')}): {permission}")
        return []

    def client(self, service: str) -> Any:
        """Return the boto3 client of a service in the region."""
        return self._session.client(service)

    def network(self, *, public: bool | None = True) -> Network:
        """Return the chosen or default VPC with a subnet in each usable zone. Raise UsageError without one.

        `public` says whether the hosts have public addresses, as for `best_subnets`.
        """
        vpc, source = self._choices.vpc, self._source("aws_vpc")
        return chosen_network(self.client("ec2"), vpc, self.region, source=source, public=public)

    def reach(self, subnet: Subnet) -> Reach:
        """Return where a subnet sends the traffic for the internet. Raise boto3's errors."""
        ec2, name = self.client("ec2"), subnet.subnet_id
        return reaches(ec2, described_subnets(ec2, "subnet-id", [name])).get(name, Reach.UNKNOWN)

    def image(self, example: Example) -> str:
        """Return the AMI of the settings, or else of the example. Raise UsageError if the region lacks it."""
        chosen = self._choices.ami or example.ami_id
        if not chosen:
            raise UsageError(
                f"{example.file} names no AMI (ami_id is empty), and there is no default on AWS: name one with Consul "
                "and Nomad (--nomad-ami AMI), or use the fixture nomad_ami, for which Packer builds one"
            )
        if self._choices.ami and find_image(self.client("ec2"), chosen) is None:
            raise UsageError(
                f"{self._source('ami')}: there is no AMI {chosen} in {self.region} for account "
                f"{self._choices.account}; expected one of this region (an AMI has another id in each), of the account "
                "itself or shared with it"
            )
        return chosen

    def check_capacity(self, launches: Sequence[LaunchRequest] | None, *, progress: Progress) -> None:
        """Report the cost of the launches, and check them against the budget, quotas, zones and routes.

        Raise UsageError or PreflightError.
        """
        budget = self._choices.budget
        if launches is None:
            if budget is not None:
                raise UsageError(
                    f"{self._source('aws_budget')}: found a budget of {budget:.2f} USD, but only Terraform knows what "
                    "its configuration creates; expected no budget, or an example.toml"
                )
            return

        def remark(line: str) -> None:
            progress(f"AWS preflight: {line}")

        launches = [launch for launch in launches if launch.count]
        estimate = self.estimate(launches, remark)
        remark(estimate.summary(self.time_limit))
        cost.refuse_above(
            budget,
            estimate,
            self.time_limit,
            source=self._source("aws_budget"),
            time_source=self._source("aws_max_time"),
        )
        missing = quotas.lacking_vcpus(self.client, launches, region=self.region, remark=remark)
        missing += quotas.types_not_in_zones(self.client("ec2"), launches, remark=remark)
        if not self.has_jump_host:
            with aws_errors_as(DeployError, "the routes of the subnets could not be read"):
                missing += unreachable_launches(self.client("ec2"), launches, is_stand_in=bool(self.endpoint_url))
        refusals = permissions.launch_refusals(self.client("ec2"), launches, remark)
        missing += self._unless_skipped(refusals, remark)
        if missing:
            raise PreflightError(missing, where=f"account {self._choices.account} in {self.region}")

    def estimate(self, launches: Sequence[LaunchRequest], remark: Progress) -> cost.Estimate:
        """Estimate the cost of launches; `remark` gets why the price list could not be read."""
        return cost.estimate(launches, cost.Prices(self._session.client, self.region, remark), region=self.region)

    def login_user(self, image_id: str | None) -> None:
        """Return None: AWS does not know it."""

    def address(self, instance: Instance) -> str:
        """Return an instance's public address, or its private one in a VPC without public addresses."""
        return instance.public_ip or instance.private_ip

    def interrupt_spot(self, instance_ids: Sequence[str], *, notice: float) -> None:
        """Refuse: on AWS, only an experiment of the Fault Injection Service can do this."""
        raise UsageError(
            f"{', '.join(instance_ids)} cannot be interrupted by the EC2 API; on AWS, start an experiment of the Fault "
            "Injection Service with the action aws:ec2:send-spot-instance-interruptions"
        )

    def in_place_of_aws(self) -> AbstractContextManager[Mapping[str, str]]:
        """Yield the variables by which other programs get the region and the credentials that were checked."""
        return handed_over(self._session, self._choices.account)

    def keep(self) -> None:
        """Do nothing: an account outlives every process."""

    def end(self) -> None:
        """Do nothing: a cluster does not own its account."""

    def most_hosts(self) -> None:
        """None: only the API knows, and `check_capacity` asks it."""

    def api_failures(self) -> Sequence[str]:
        """Nothing: AWS does not show its logs."""
        return ()

    def lost(self) -> None:
        """None: an account does not die."""

    def describe(self) -> Mapping[str, Any]:
        """Return what `attach` needs."""
        facts = asdict(self._choices)
        return {"name": self.name, **facts, "inbound_cidrs": list(self.inbound_cidrs)}

    def _source(self, name: str) -> str:
        return self._choices.sources.get(name, f"--nomad-{name.replace('_', '-')}")


def refuse_another_account(
    identity: Identity, settings: Settings, *, done: str = "created", purpose: str = "clusters may be deployed"
) -> None:
    """Raise UsageError, with the account that was found, unless the user has named this account.

    This prevents a deployment to the wrong account.
    """
    if settings.aws_account == identity.account:
        return
    found = f"found AWS credentials of the account {identity.account} ({identity.arn})"
    if settings.aws_account is None:
        raise UsageError(
            f"{found}; nothing was {done}. If {purpose} there, confirm it: {ACCOUNT_OPTION} {identity.account}"
        )
    raise UsageError(
        f"{settings.source('aws_account')}: {found}, expected those of {settings.aws_account}; nothing was {done}. "
        f"Choose another profile (AWS_PROFILE), or confirm this account: {ACCOUNT_OPTION} {identity.account}"
    )


def _choices(settings: Settings, session: AwsSession, identity: Identity) -> Choices:
    named = ("ami", "aws_vpc", "aws_budget", "aws_max_time", "aws_skip_permissions")
    jump = {"aws_jump_host": settings.source("aws_jump_host")} if settings.aws_jump_host else {}
    return Choices(
        account=identity.account,
        region=session.region,
        endpoint_url=session.endpoint_url,
        vpc=settings.aws_vpc,
        inbound_cidrs=source_blocks(
            settings.aws_source_cidr,
            allow_anywhere=settings.aws_allow_anywhere,
            endpoint_url=session.endpoint_url,
            source=settings.source("aws_source_cidr"),
        ),
        ami=settings.ami,
        budget=settings.aws_budget,
        max_time=settings.aws_max_time,
        sources={name: settings.source(name) for name in named if settings.source(name) != "default"} | jump,
    )


def requirements(settings: Settings, progress: Progress) -> list[Requirement]:
    """Check the account as a deployment of the smallest cluster does before it creates anything. This costs nothing."""
    needs: list[Requirement] = []
    try:
        with AwsTarget.open(settings, progress=progress) as target:
            needs.append(Requirement.met("AWS account", f"{target.describe()['account']} in {target.region}"))
            subnets = offering(target.client("ec2"), target.network(), [_TYPE]).subnets[:1]
            launches = [
                LaunchRequest(group, 1, _TYPE, settings.ami or "", (("standard", 50),), subnets=subnets)
                for group in ("servers", "clients")
            ]
            target.check_capacity(launches, progress=progress)
            hour = target.estimate(launches, lambda line: None).hourly
            said = f"about {hour:.2f} USD an hour: `{_SMALLEST}` proves {_PROVES}"
            needs.append(Requirement.met("a first cluster", said))
    except PreflightError as error:
        needs += error.missing
    except TestkitError as error:
        needs.append(Requirement("AWS account", str(error)))
    return needs
