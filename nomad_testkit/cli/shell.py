"""Open a Python shell on a cluster."""

import sys
from typing import Any
lazy import code as interpreter

import click

from nomad_testkit.cli.group import fail_if, main
from nomad_testkit.cli.lookup import chosen_run, named_run, opened_cluster
lazy from nomad_testkit import checks
lazy from nomad_testkit.cluster.cluster import Cluster


@main.command(short_help="Open a Python shell on the cluster.")
@named_run
@click.option("-c", "--command", metavar="CODE", help="Run CODE and exit.")
def shell(name: str | None, command: str | None) -> None:
    """Open a Python shell with the cluster NAME bound to `nomad_cluster` and all checks imported.

    \b
    nomad-testkit shell -c 'print(nomad_cluster.nomad.leader())'
    >>> nomad_cluster.require(NodesReady(2))
    >>> nomad_cluster.servers[0].run("uptime").stdout

    Code can also be piped in. The exit code is 1 if the code raises an exception.
    """
    run = chosen_run(name)
    with opened_cluster(run) as cluster:
        cluster.refresh()
        names = variables(cluster)
        if command is None and sys.stdin.isatty():
            _interact(cluster, names)
            return
        code = command if command is not None else sys.stdin.read()
        fail_if(not run_code(code, names, "<command>" if command is not None else "<stdin>"))


def variables(cluster: Cluster) -> dict[str, Any]:
    """Return the variables of the shell: the cluster and every check."""
    every = {name: getattr(checks, name) for name in checks.__all__}
    return {**every, "nomad_cluster": cluster, "__name__": "__console__"}


def run_code(code: str, names: dict[str, Any], file: str) -> bool:
    """Run code, show the error that it raises, and return whether it succeeded."""
    shown = interpreter.InteractiveInterpreter(names)
    try:
        compiled = compile(code, file, "exec")
    except SyntaxError, OverflowError, ValueError:
        shown.showsyntaxerror(file)
        return False
    try:
        exec(compiled, names)  # noqa: S102 (the point of it)
    except SystemExit as end:
        return not end.code
    except Exception:
        shown.showtraceback()
        return False
    return True


def _interact(cluster: Cluster, names: dict[str, Any]) -> None:

    try:
        import readline
        import rlcompleter
    except ImportError:  # the shell works without completion
        pass
    else:
        readline.set_completer(rlcompleter.Completer(names).complete)
        readline.parse_and_bind("tab: complete")
    hosts = ", ".join(str(host) for host in cluster.hosts)
    banner = f"nomad_cluster is {cluster!r}\nhosts: {hosts}\nevery check is imported, such as NodesReady; Ctrl-D exits"
    interpreter.interact(banner, local=names, exitmsg="")
