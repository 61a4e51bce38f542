"""Settings by precedence: option > environment > ini > default. Each value knows its source.

The fields of `Settings` are the only table: options, ini keys, environment variables, help and validation follow it.
A repeatable setting, such as ``--nomad-var``, has one value a line in ini, and ``;`` between values in the environment.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import MISSING, dataclass, field, fields
from pathlib import Path
from typing import Any

from nomad_testkit.errors import SettingsError
from nomad_testkit.settings import values as read
from nomad_testkit.settings.setting import Setting, format_value, setting_field

TARGETS = ("embedded", "aws")

DEPLOYING = (
    "target",
    "region",
    "ami",
    "users",
    "machine_ports",
    "egress",
    "cached_releases",
    "unlimited",
    "servers",
    "clients",
    "other_hosts",
    "var",
    "var_file",
    "provider_version",
    "allow_outside",
    "consul_version",
    "nomad_version",
    "consul_binary",
    "nomad_binary",
    "terraform",
    "credential",
    "bootstrap_acls",
)
"""How an example is deployed."""


@dataclass(frozen=True)
class Settings:
    """The values of all settings.

    >>> settings = Settings.load(environ={"NOMAD_TESTKIT_TIMEOUT": "90"})
    >>> settings.timeout, settings.source("timeout")
    (90.0, 'environment variable NOMAD_TESTKIT_TIMEOUT')
    """

    target: str = setting_field(
        "embedded",
        read.matching("|".join(TARGETS), f"one of {', '.join(TARGETS)}"),
        "NAME",
        f"target of deployments: {' or '.join(TARGETS)}",
    )
    region: str = setting_field(
        "us-east-1", read.REGION, "REGION", "AWS region of the target; the target aws defaults to boto3's own settings"
    )
    example: str | None = setting_field(
        None,
        read.folder_or_name,
        "FOLDER",
        "example to deploy: a folder with an example.toml or *.tf, or the name of a bundled one",
    )
    ami: str | None = setting_field(
        None, read.AMI, "AMI", "AMI of every host, instead of the example's or the target's own"
    )
    users: tuple[int, ...] | None = setting_field(
        None,
        read.users,
        "USER,...",
        "users of this machine who may reach the hosts and the API of an embedded EC2, besides root and the user "
        "behind sudo",
    )
    machine_ports: tuple[int, ...] | None = setting_field(
        None, read.ports, "PORT,...", "TCP and UDP ports of this machine that the hosts of an embedded EC2 may reach"
    )
    egress: bool = setting_field(
        False, read.switch, None, "let hosts of an embedded EC2 reach the internet, as far as this machine reaches it"
    )
    cached_releases: bool = setting_field(
        False,
        read.switch,
        None,
        "let hosts of an embedded EC2 download Consul and Nomad from releases.hashicorp.com, which this machine's "
        "cache then serves",
    )
    unlimited: bool = setting_field(
        False,
        read.switch,
        None,
        "let hosts of an embedded EC2 use all memory and processors of this machine, whatever their instance types",
    )
    servers: int | None = setting_field(
        None, read.number_from(1), "N", "number of Nomad servers, instead of the example's"
    )
    clients: int | None = setting_field(
        None, read.number_from(0), "N", "number of Nomad clients, instead of the example's"
    )
    var: Mapping[str, str] = setting_field(
        {}, read.VARIABLE, "KEY=VALUE", "value of a variable of the example; repeatable", repeatable=True
    )
    timeout: float = setting_field(
        300.0,
        read.seconds,
        "SECONDS",
        "time limit for a deployment to become ready; for one of *.tf the default is 900",
    )
    election_timeout: float = setting_field(
        30.0, read.seconds, "SECONDS", "in tests of faults, time limit for the election of a new leader"
    )
    heal_timeout: float = setting_field(
        120.0, read.seconds, "SECONDS", "in tests of faults, time limit for everything else to heal"
    )
    fault_seed: int | None = setting_field(
        None,
        read.number_from(0, digits=18),
        "N",
        "seed of a sequence of faults, instead of a random one that is printed",
    )
    fault_time: float = setting_field(30.0, read.seconds, "SECONDS", "duration of a sequence of faults")
    keep: bool = setting_field(False, read.switch, None, "leave clusters up, and print how to reach and destroy them")
    pause: bool = setting_field(
        False, read.switch, None, "pause at a failing test with its cluster up, and print how to enter it"
    )
    attach: str | None = setting_field(
        None, str.strip, "NAME", "use the cluster of `nomad-testkit up` with this name or id, and leave it up"
    )
    artifacts: Path = setting_field(
        Path("nomad-artifacts"),
        read.folder,
        "FOLDER",
        "folder for evidence of failures and recorded histories, created when needed",
    )
    report: Path | None = setting_field(None, read.page, "FILE.html", "write an HTML report of the run")
    consul_version: str = setting_field(
        "1.16.3", read.VERSION, "VERSION", "Consul on the target's own image; latest is the newest"
    )
    nomad_version: str = setting_field(
        "1.11.3", read.VERSION, "VERSION", "Nomad on the target's own image; latest is the newest"
    )
    consul_binary: Path | None = setting_field(
        None, read.program, "FILE", "Consul executable, instead of a downloaded or built one"
    )
    nomad_binary: Path | None = setting_field(
        None, read.program, "FILE", "Nomad executable, instead of a downloaded or built one"
    )
    terraform: Path | None = setting_field(
        None,
        read.program,
        "FILE",
        "Terraform or OpenTofu executable for an example of *.tf, instead of the one in PATH",
    )
    credential: Mapping[str, str] = setting_field(
        {},
        read.CREDENTIAL,
        "KIND=SOURCE",
        "source of a token or certificate of a cluster of *.tf that the run does not find by itself, such as "
        "nomad_token=secret:ID or nomad_ca=output:NAME; repeatable",
        repeatable=True,
    )
    bootstrap_acls: bool = setting_field(
        False, read.switch, None, "bootstrap the ACLs of a cluster of *.tf if its user data does not"
    )
    aws_account: str | None = setting_field(
        None, read.ACCOUNT, "ID", "account that the target aws may deploy to; it refuses all others"
    )
    aws_vpc: str | None = setting_field(
        None, read.VPC, "VPC", "VPC of the target aws, instead of the region's default VPC"
    )
    aws_source_cidr: tuple[str, ...] | None = setting_field(
        None,
        read.blocks,
        "CIDR[,CIDR]",
        "networks that may reach SSH and the APIs of hosts on AWS, instead of this machine's public address",
    )
    aws_allow_anywhere: bool = setting_field(
        False, read.switch, None, "allow any network in nomad_aws_source_cidr, even 0.0.0.0/0"
    )
    aws_jump_host: str | None = setting_field(
        None,
        read.matching(r"(ssh://)?([\w.][\w.-]*@)?\w[\w.-]*(?(1)(:\d+)?)", "[USER@]HOST, or ssh://[USER@]HOST:PORT"),
        "[USER@]HOST",
        "jump host to the hosts on AWS, which your own `ssh` logs in to, instead of a bastion of the deployment",
    )
    aws_budget: float | None = setting_field(
        None, read.dollars, "USD", "refuse deployments on AWS with a higher estimated cost within nomad_aws_max_time"
    )
    aws_max_time: float = setting_field(
        7200.0, read.seconds, "SECONDS", "lifetime of a cluster on AWS, after which its tests are interrupted"
    )
    aws_skip_permissions: bool = setting_field(
        False, read.switch, None, "deploy on AWS even if the account lacks permissions, and list them"
    )
    aws_context: Mapping[str, str] = setting_field(
        {},
        read.CONDITION,
        "KEY=VALUE",
        "value of a condition key in your AWS policies, such as aws:MultiFactorAuthPresent=true; repeatable",
        repeatable=True,
    )
    aws_endpoint_url: str | None = setting_field(
        None, read.URL, "URL", "API endpoint of the target aws, like AWS_ENDPOINT_URL"
    )
    sources: Mapping[str, str] = field(default_factory=dict, compare=False)
    """The source of each value that is not a default."""
    sensitive: frozenset[str] = field(default=frozenset(), compare=False)
    """The example's sensitive variables, whose values are hidden."""
    record: Path | None = setting_field(
        None,
        read.folder,
        "FOLDER",
        "record the calls to an AWS account and its answers, without secrets",
    )
    other_hosts: tuple[str, ...] | None = setting_field(
        None, read.groups, "GROUP,...", "groups of a Terraform configuration whose hosts are not part of the cluster"
    )
    var_file: tuple[Path, ...] = setting_field(
        (), read.file, "FILE", "tfvars file for an example of *.tf; repeatable, and later ones win", repeatable=True
    )
    provider_version: Mapping[str, str] = setting_field(
        {},
        read.PROVIDER_VERSION,
        "NAME=VERSION",
        "version of a provider for an example of *.tf, such as aws=4.67.0; repeatable",
        repeatable=True,
    )
    allow_outside: tuple[str, ...] | None = setting_field(
        None,
        read.names,
        "NAME,...",
        "providers and provisioners of an example of *.tf that may act outside the target, such as vault,local-exec",
    )
    audit_strict: bool = setting_field(False, read.switch, None, "let warnings of the audit fail, as its errors do")

    def __post_init__(self) -> None:
        if self.var:
            from nomad_testkit.redaction import remember

            remember(*(value for name, value in self.var.items() if self._is_secret(name)))

    @classmethod
    def load(
        cls,
        *,
        options: Mapping[str, str | Sequence[str] | None] | None = None,
        environ: Mapping[str, str] | None = None,
        ini: Mapping[str, str | Sequence[str] | None] | None = None,
        ini_file: str | Path = "the ini file",
    ) -> Settings:
        """Combine options, environment and ini, in this order of precedence; an empty value counts as missing.

        The keys of `options` and `ini` are the user's, such as ``nomad_target``. A relative path in ini is relative to
        the folder of `ini_file`. A repeatable setting is combined key by key. Raise SettingsError, with every invalid
        value, even an overridden one.
        """
        ini_file = Path(ini_file)
        chosen: dict[str, tuple[Any, str, int]] = {}
        """By name, such as ``region`` or ``var num_clients``: the value, its source, and the source's place."""
        wrong: list[str] = []
        for setting in table():
            given = (
                (f"option {setting.option}", (options or {}).get(setting.key)),
                (f"environment variable {setting.variable}", (environ or {}).get(setting.variable)),
                (f"{setting.key} in {ini_file.name}", (ini or {}).get(setting.key)),
            )
            for rank, (source, texts) in enumerate(given):
                parsed: dict[str, Any] = {}
                for text in setting.texts(texts):
                    try:
                        if source == given[-1][0]:
                            text = _seen_from(ini_file.parent, setting, text)
                        value = setting.parse(text)
                    except read.Wrong as right:
                        wrong.append(f"{source}: found {read.shown(text)}, expected {right}")
                        continue
                    except (OSError, RuntimeError, ValueError) as error:  # too long, no such home, ...
                        why = getattr(error, "strerror", None) or error
                        wrong.append(f"{source}: found {text!r}, expected a readable path ({why})")
                        continue
                    if setting.listed:
                        parsed[setting.name] = (*parsed.get(setting.name, ()), value)
                    elif setting.repeatable:  # within one source, the last value wins
                        parsed[f"{setting.name} {value[0]}"] = value[1]
                    else:
                        parsed[setting.name] = value
                for name, value in parsed.items():
                    if setting.listed and name in chosen:  # those of a higher precedence come last
                        chosen[name] = ((*value, *chosen[name][0]), *chosen[name][1:])
                    chosen.setdefault(name, (value, source, rank))
        if "attach" in chosen:
            run, source, rank = chosen["attach"]
            deploying = (*DEPLOYING, "example", "keep")
            moot = [name for name in chosen if name.partition(" ")[0] in deploying or name.startswith("aws_")]
            if against := dict.fromkeys(chosen[name][1] for name in moot if chosen[name][2] <= rank):
                listed = ", ".join(against)
                wrong.append(
                    f"{source}: {run} is already deployed, which contradicts {listed}; leave out one or the other"
                )
            for name in moot:  # attach as an option beats deployment settings in ini
                del chosen[name]
        for agent in ("consul", "nomad"):
            # Each of the two says which agent, so only that of the higher precedence counts.
            both = {name: chosen[name][2] for name in (f"{agent}_version", f"{agent}_binary") if name in chosen}
            for name in [name for name in both if both[name] > min(both.values())]:
                del chosen[name]
        if wrong:
            lines = "".join(f"\n  - {line}" for line in wrong)
            raise SettingsError(f"nomad_testkit cannot use {len(wrong)} of its settings:{lines}")
        values = {name: value for name, (value, _, _) in chosen.items() if " " not in name}
        for name in [name for name in chosen if " " in name]:
            setting_name, _, key = name.partition(" ")
            values.setdefault(setting_name, {})[key] = chosen[name][0]
        return cls(**values, sources={name: source for name, (_, source, _) in chosen.items()})

    def source(self, name: str) -> str:
        """Return the source of a value; a variable of the example is named like ``var num_clients``."""
        return self.sources.get(name, "default")

    @property
    def changes_examples(self) -> bool:
        """Whether the settings change variables of the example."""
        return bool(self.var or self.var_file) or self.servers is not None or self.clients is not None

    def in_force(self) -> list[str]:
        """Return the values in force as lines: each chosen value with its source, and the defaults in one line.

        >>> Settings.load(options={"nomad_var": ["num_clients=1"]}).in_force()[0]
        'var num_clients=1 (option --nomad-var)'
        """
        chosen, defaults = [], []
        of_binaries = {name.replace("binary", "version") for name in self.sources if name.endswith("_binary")}
        for row in self.described():
            text = f"{row['name']}={row['value']}"
            if row["source"] != "default":
                chosen.append(f"{text} ({row['source']})")
            elif row["name"] in (*of_binaries, "audit_strict"):  # a binary has its own version; few runs audit
                continue
            elif row["value"] != "none" and (self.target == "aws" or not text.startswith("aws_")):
                defaults.append(text)
        return [*chosen, f"{', '.join(defaults)} (default)"]

    def described(self) -> list[dict[str, str]]:
        """Return each value in force with its name and source, without secrets.

        >>> described = Settings.load(options={"nomad_servers": "1"}).described()
        >>> next(row for row in described if row["name"] == "servers")
        {'name': 'servers', 'value': '1', 'source': 'option --nomad-servers'}
        """
        rows = []
        for setting in table():
            value = getattr(self, setting.name)
            texts = {setting.name: format_value(value)}
            if setting.repeatable and not setting.listed:
                texts = {f"{setting.name} {key}": self._unless_secret(key, value[key]) for key in value}
            rows += [{"name": name, "value": text, "source": self.source(name)} for name, text in texts.items()]
        return rows

    def _is_secret(self, name: str) -> bool:
        """Whether a variable's value must not be shown: the example says that it is sensitive, or its name does."""
        from nomad_testkit.redaction import is_secret_name

        return name in self.sensitive or is_secret_name(name)

    def _unless_secret(self, name: str, value: str) -> str:
        from nomad_testkit.redaction import HIDDEN

        return HIDDEN if self._is_secret(name) else value


def _seen_from(folder: Path, setting: Setting, text: str) -> str:
    """Resolve a path setting against a folder; return any other text unchanged."""
    path = folder / Path(text).expanduser()
    if setting.parse in (read.folder, read.page, read.program, read.file) or (
        setting.parse is read.folder_or_name and path.exists()
    ):
        return str(path)
    return text


def table() -> tuple[Setting, ...]:
    """List every setting, in the order of the help.

    >>> [setting.option for setting in table()][:2]
    ['--nomad-target', '--nomad-region']
    """
    return tuple(
        Setting(item.name, None if item.default is MISSING else item.default, **item.metadata)
        for item in fields(Settings)
        if item.metadata
    )
