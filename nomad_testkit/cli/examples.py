"""List the bundled examples."""

from typing import Any

from nomad_testkit.cli.group import answer, columns, json_option, main
lazy from nomad_testkit.examples.example import Example
lazy from nomad_testkit.modules.bundle import examples_dir


@main.command(short_help="List the bundled examples.")
@json_option
def examples(as_json: bool) -> None:
    """List the bundled examples, with their default number of hosts.

    `nomad-testkit up NAME` deploys an example; `nomad-testkit init --example NAME` copies it for you to edit.
    """
    bundle = [_described(Example.load(path.parent.name)) for path in sorted(examples_dir().glob("*/example.toml"))]
    rows = [["EXAMPLE", "HOSTS", "WHAT IT DEPLOYS"]]
    rows += [[example["name"], str(sum(example["hosts"].values())), example["description"]] for example in bundle]
    answer({"examples": bundle}, columns(rows), as_json=as_json)


def _described(example: Any) -> dict[str, Any]:
    sizes = example.sizes
    roles = {"colocated": ("nomad_servers", "nomad_clients"), "consul": ("consul_servers",)}.get(
        example.roles.topology, ("consul_servers", "nomad_servers", "nomad_clients")
    )
    return {
        "name": example.folder.name,
        "folder": str(example.folder),
        "topology": example.roles.topology,
        "description": example.description,
        "hosts": {role: getattr(sizes, role) for role in roles},
    }
