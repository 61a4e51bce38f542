"""Complete commands, runs, hosts and checks in a shell."""

import click
from click.shell_completion import get_completion_class

from nomad_testkit.cli.group import main

PROGRAM = "nomad-testkit"


@main.command(short_help="Print the completion script for a shell.")
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
def completion(shell: str) -> None:
    """Print a shell completion script for commands, options, runs, hosts, checks and examples.

    \b
    bash, 4.4 or newer:  eval "$(nomad-testkit completion bash)"    in ~/.bashrc
    zsh:                 eval "$(nomad-testkit completion zsh)"     in ~/.zshrc
    fish:                nomad-testkit completion fish | source     in ~/.config/fish/config.fish
    """
    completer = get_completion_class(shell)
    if completer is None:
        raise click.UsageError(f"the installed version of click has no completion for {shell}")
    click.echo(completer(main, {}, PROGRAM, "_NOMAD_TESTKIT_COMPLETE").source())
