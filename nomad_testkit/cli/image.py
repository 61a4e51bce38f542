"""Load container images into the embedded EC2 of a run."""

import click

from nomad_testkit.cli.group import answer, json_option, main, say
from nomad_testkit.cli.lookup import chosen_run, name_option, opened_target
from nomad_testkit.errors import UsageError
lazy from nomad_testkit.targets.embedded.registry import Registry


@main.group()
def image() -> None:
    """Load and list container images."""


@image.command(short_help="Let the hosts pull an image.")
@click.argument("sources", metavar="IMAGE_OR_ARCHIVE...", nargs=-1, required=True, type=click.Path(readable=False))
@name_option
@click.option("--as", "renamed", metavar="IMAGE", help="The name under which hosts find the image, instead of its own.")
@json_option
def load(sources: tuple[str, ...], name: str | None, renamed: str | None, as_json: bool) -> None:
    """Load container images into the embedded EC2, whose hosts then pull them under their usual names.

    \b
    nomad-testkit image load redis:7 ghcr.io/team/app:1
    nomad-testkit image load app.tar

    An IMAGE comes from this machine's Docker, from its Podman, or else from the image's own registry. An ARCHIVE is a
    file of `docker save` or `podman save`, or an OCI archive or directory. Images stay until the cluster is destroyed.
    """
    if renamed is not None and len(sources) > 1:
        raise UsageError(f"--as: found {len(sources)} images or archives, expected one")
    with opened_target(chosen_run(name)) as target:
        registry = Registry(target, say)
        loaded = [loaded for source in sources for loaded in registry.load(source, name=renamed)]
    answer({"images": loaded}, "\n".join(f"loaded {one}" for one in loaded), as_json=as_json)


@image.command("list")
@name_option
@json_option
def list_images(name: str | None, as_json: bool) -> None:
    """List the loaded images."""
    with opened_target(chosen_run(name)) as target:
        images = Registry(target).images()
    nothing = "found no image; load one with `nomad-testkit image load IMAGE`"
    answer({"images": images}, "\n".join(images) or nothing, as_json=as_json)
