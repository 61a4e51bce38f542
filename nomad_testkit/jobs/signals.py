"""The names of signals. For a name that they do not know, Nomad's own drivers send SIGINT."""

import signal

from nomad_testkit.errors import UsageError, did_you_mean

_KNOWN = """
    SIGABRT SIGALRM SIGBUS SIGCHLD SIGCONT SIGFPE SIGHUP SIGILL SIGINT SIGIO SIGIOT SIGKILL SIGNULL SIGPIPE SIGPROF
    SIGQUIT SIGSEGV SIGSTOP SIGSYS SIGTERM SIGTRAP SIGTSTP SIGTTIN SIGTTOU SIGURG SIGUSR1 SIGUSR2 SIGWINCH SIGXCPU
    SIGXFSZ
""".split()  # noqa: SIM905 - a list would take thirty lines
_OWN_DRIVERS = ("exec", "java", "raw_exec")


def signal_name(given: object, driver: str) -> str:
    """Return a signal's name as a driver knows it. Raises UsageError.

    >>> signal_name("hup", "exec"), signal_name(signal.SIGUSR1, "exec"), signal_name("SIGRTMIN+3", "docker")
    ('SIGHUP', 'SIGUSR1', 'SIGRTMIN+3')
    """
    name = given.name if isinstance(given, signal.Signals) else str(given)
    whole = f"SIG{name.upper().removeprefix('SIG')}"
    if whole in _KNOWN:
        return whole
    if driver not in _OWN_DRIVERS:  # it has its own names, and refuses others
        return name
    raise UsageError(
        f"expected a signal that {driver} knows, such as SIGHUP; found {given!r}{did_you_mean(whole, _KNOWN)}"
    )
