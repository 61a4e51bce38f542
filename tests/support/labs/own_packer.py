"""The Packer that tests run themselves. As a script, it downloads the ones that tests and their builds need."""

from pathlib import Path

from nomad_testkit.amis.build import default_template
from nomad_testkit.amis.packer.choice import choose
from nomad_testkit.downloads.agents.tools import get_tool
from nomad_testkit.downloads.tool_versions import PACKER_WITH_PLUGINS


def get_packer() -> Path:
    """Return a Packer that builds AMIs without installing a plugin."""
    return get_tool("packer", PACKER_WITH_PLUGINS, progress=print)


if __name__ == "__main__":
    get_packer()
    choose(default_template(), print)
