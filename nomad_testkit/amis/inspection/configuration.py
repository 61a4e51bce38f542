"""Validate an agent's configuration with the agent itself, although user data has not completed it."""

import posixpath
import re
import shlex
from collections.abc import Sequence

from nomad_testkit.agents.agent import Agent
from nomad_testkit.agents.configuration import option_values, without_values
from nomad_testkit.cluster.host import Host, unit_properties
from nomad_testkit.files.scripts import script

_DEFAULTS = {
    "consul": {"data_dir": '"/nonexistent"', "bind_addr": '"127.0.0.1"'},
    "nomad": {"data_dir": '"/nonexistent"'},
}
"""Required settings that user data may supply. They are read first, so that those of the image replace them."""
_ROLES = {
    "consul": ('"server": false', '"server": true'),
    "nomad": ('"client": {"enabled": true}', '"server": {"enabled": true}'),
}
"""One image usually serves both roles, and some settings are valid in only one."""
_INCOMPLETE = re.compile(
    r"Must specify (either server|data directory|the state)|data_dir cannot be empty"
    r"|Multiple private IPv4 addresses|without (providing|configuring|enabling)|(cannot|must) be set without"
    r"|\b(open|stat|lstat) \S+: no such file or directory|Failed to load environment files"
)
"""How the agents and systemd report that a setting or a file is missing, rather than wrong."""


def config_paths(host: Host, agent: Agent) -> list[str]:
    """List the existing files and directories from which an agent reads its configuration. Raise HostError.

    If no unit names any, user data will. It then takes the directory of the packages, or that beside the binary's.
    """
    prefix = posixpath.dirname(posixpath.dirname(agent.binary))
    paths = agent.config_paths or (f"/etc/{agent.name}.d", posixpath.join("/", prefix, "config"))
    command = f"set -- {shlex.join(paths)}\n" + script(__file__, "existing_paths.sh")
    return host.run(command, sudo=True).stdout.splitlines()


def config_files(host: Host, agent: Agent) -> list[str]:
    """List the configuration files that an agent reads. Raise HostError."""
    if not (paths := shlex.join(config_paths(host, agent))):
        return []
    named = f"find -L {paths} -maxdepth 0 -type f"
    inside = f"find -L {paths} -mindepth 1 -maxdepth 1 -type f \\( -name '*.hcl' -o -name '*.json' \\)"
    return host.run(f"{named} && {inside}", sudo=True).stdout.splitlines()


def unit_files(host: Host, units: Sequence[str]) -> list[str]:
    """List the definitions, drop-ins and environment files of one or more units. Raise HostError."""
    # Each environment file has a line, of which `unit_properties` would keep only the last.
    shown = host.run(f"systemctl show -p FragmentPath,DropInPaths,EnvironmentFiles {shlex.join(units)}").stdout
    return re.findall(r"(?<=[= ])/\S+", shown)


def configuration_error(host: Host, agent: Agent) -> str:
    """Return why an agent rejects its configuration in every role; empty if it does not. Raise HostError.

    The agent validates it as the user of its unit, who must be able to read it.
    """
    paths = shlex.join(config_paths(host, agent))
    words = ["validate"] if agent.name == "consul" else ["config", "validate"]
    words += [f"-config-format={one}" for one in option_values(agent.arguments, "config-format")]
    command = shlex.join([*_as_user(host, agent), agent.binary, *words])
    defaults = "".join(f'"{name}": {value}, ' for name, value in _DEFAULTS[agent.name].items())
    errors = []
    for role in _ROLES[agent.name]:
        settings = "{" + defaults + role + "}"
        values = f"validator={shlex.quote(command)}\ndefaults={shlex.quote(settings)}\nset -- {paths}\n"
        result = host.run(values + script(__file__, "validate.sh"), sudo=True, check=False)
        lines = (result.stdout + result.stderr).splitlines()
        error = "\n".join(line for line in lines if line.strip() and not line.startswith("WARNING"))
        if result.status == 0 or is_incomplete(error):
            return ""
        errors.append(without_values(error) or f"`{command}` exited with status {result.status}")
    return "\n".join(dict.fromkeys(errors))


def is_incomplete(output: str) -> bool:
    """Return whether an agent's output says that something is missing which user data can supply.

    >>> is_incomplete("==> Must specify either server, client or dev mode"), is_incomplete("invalid config key x")
    (True, False)
    """
    return _INCOMPLETE.search(output) is not None


def _as_user(host: Host, agent: Agent) -> list[str]:
    if agent.user in ("", "root") or not agent.unit:
        return []
    # systemd creates a dynamic user only while the unit runs.
    dynamic = unit_properties(host, agent.unit, "DynamicUser").get("DynamicUser") == "yes"
    return [] if dynamic else ["runuser", "-u", agent.user, "--"]
