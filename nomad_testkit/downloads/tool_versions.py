"""The versions of Packer, OpenTofu and Vault that are downloaded by default, and their digests."""

VAULT_VERSION = "2.0.1"
"""The version of the dev server, unless PATH has a Vault."""
PACKER_VERSION = "1.15.1"
PACKER_WITH_PLUGINS = "1.9.5"
"""The last Packer with built-in plugins, so the last that builds an AMI without a download from GitHub."""
OPENTOFU_VERSION = "1.11.5"
TOOL_PACKAGES: dict[tuple[str, str], str] = {
    ("vault", VAULT_VERSION): "c76ca68dffd0ef1a685e5261e1e4ab9b40afc7e45ddc599b39cd65eddaef3f95",
    ("packer", PACKER_VERSION): "ab8e627cab6980a4833d3cb51797674dfe7ef0dd3a0f7268176f75cc75008f8f",
    ("packer", PACKER_WITH_PLUGINS): "b60e7099e64993dfcc81792ec601f0e3f86702a0ee1dc71ac9d6c75b3ab385a7",
    ("tofu", OPENTOFU_VERSION): "e960bb0f76a530a78c50a36f9e4cbfc69c64dcf2162382a1d250afa7f8dca27b",
}
"""The SHA-256 of each tool's package for amd64 on conda-forge."""
