"""Nomad's defaults for what a client allows, and the names that its options take."""

DEFAULT_CAPABILITIES = (
    *("audit_write", "chown", "dac_override", "fowner", "fsetid", "kill", "mknod", "net_bind_service", "setfcap"),
    *("setgid", "setpcap", "setuid", "sys_chroot"),
)
"""The `allow_caps` of docker and exec."""
CAPABILITIES = (
    *DEFAULT_CAPABILITIES,
    *("audit_control", "audit_read", "block_suspend", "bpf", "checkpoint_restore", "dac_read_search", "ipc_lock"),
    *("ipc_owner", "lease", "linux_immutable", "mac_admin", "mac_override", "net_admin", "net_broadcast", "net_raw"),
    *("perfmon", "sys_admin", "sys_boot", "sys_module", "sys_nice", "sys_pacct", "sys_ptrace", "sys_rawio"),
    *("sys_resource", "sys_time", "sys_tty_config", "syslog", "wake_alarm"),
)
"""All that Linux has. An agent does not start with any other in exec's `allow_caps`."""
DENIED_FUNCTIONS = ("executeTemplate", "plugin", "writeToFile")
"""The `function_denylist` of templates."""
NAMESPACE_KINDS = ("pid", "ipc", "uts", "userns")
"""The keys of docker's `allowed_modes`."""


def capability_name(written: str) -> str:
    """Normalize a capability as Nomad does.

    >>> capability_name(" CAP_NET_RAW")
    'net_raw'
    """
    return written.strip().lower().removeprefix("cap_")
