"""Let a container install kernels and GRUB as an instance on EC2 does, and keep the stand-ins out of its images."""

import shlex
from pathlib import Path

from nomad_testkit.ec2.machines.disk.grub_menu import booted_kernel
from nomad_testkit.ec2.machines.disk.layout import Layout
from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.ec2.machines.kernel.tools import REAL_MODPROBE
from nomad_testkit.files.scripts import script

_FOLDER = "usr/lib/embedded-ec2-boot"
_TOOLS, _FACTS = f"{_FOLDER}/tools", f"{_FOLDER}/disk"
_MARK = b"# Of the embedded EC2: this host has no disk"
_SCRIPTS = {
    _TOOLS: "boot_tools.sh",
    "usr/share/initramfs-tools/conf-hooks.d/embedded-ec2": "initramfs_settings.sh",
    "usr/share/initramfs-tools/hooks/embedded-ec2": "initramfs_hook.sh",
}
_APT = "etc/apt/apt.conf.d/00-embedded-ec2-boot"
_APT_PATH = f'DPkg::Path "/{_FOLDER}/bin:/usr/sbin:/usr/bin:/sbin:/bin";\n'
"""apt gives the scripts of packages a PATH without /usr/local."""
_DPKG = "etc/dpkg/dpkg.cfg.d/embedded-ec2-boot"
_DPKG_HOOK = f"post-invoke=/{_TOOLS} 2>/dev/null || true\n"
"""By its own name, the script does in a running host what `_link_installed` does before a boot."""
_FOR_INITRAMFS = {REAL_MODPROBE: "/bin/kmod", f"{_FOLDER}/initramfs/uname": f"/{_TOOLS}"}
_GRUBS = ("grub", "grub2")


def _programs(grub: str) -> dict[str, str]:
    """Return the programs that get a stand-in, each with a directory that only exists once the real one is installed.

    The link to the stand-in leads through that directory, so scripts find no program that the image does not have.
    """
    of_grub = [f"{grub}-{name}" for name in ("probe", "mkrelpath", "mkconfig", "install")]
    return {
        **dict.fromkeys([*of_grub, "systemd-detect-virt"], "/usr/share/grub"),
        "uname": "/usr/lib/modules",
        "depmod": "/usr/lib/modules",
        "dracut": "/usr/lib/dracut",
    }


def _covered(grub: str) -> tuple[str, ...]:
    """Return the programs that scripts call by their full paths, and that a stand-in replaces completely."""
    return f"usr/sbin/{grub}-probe", f"usr/bin/{grub}-mkrelpath", f"usr/sbin/{grub}-install"


def install_boot_tools(root: ImageRoot) -> None:
    """Write the stand-ins to a new disk. Raises OSError."""
    grub = _grub_of(root)
    for path, name in _SCRIPTS.items():
        root.write(path, script(__file__, name), mode=0o755)
    for path, target in _FOR_INITRAMFS.items():
        root.write_link(path, target)
    for name, installed in _programs(grub).items():
        root.write_link(f"{_FOLDER}/bin/{name}", f"{installed}/../../../{_TOOLS}")
    if root.is_file("usr/bin/apt-get"):
        root.write(_APT, _APT_PATH)
        root.write(_DPKG, _DPKG_HOOK)
    # Only the host's own layer changes: without this file, its images have the real program again.
    for path in filter(root.is_file, _covered(grub)):
        root.remove(path)
        root.write(path, script(__file__, _SCRIPTS[_TOOLS]), mode=0o755)


def describe_disk(root: ImageRoot, layout: Layout) -> None:
    """Give the stand-ins their answers before a boot; a reboot may start another kernel. Raises OSError."""
    grub = _grub_of(root)
    # The deepest first, so that the first match for a path is its partition.
    mounted = sorted((one for one in layout.partitions if one.mount), key=lambda one: one.mount, reverse=True)
    rows = [f"{one.number} {one.mount} {one.fs} {one.fs_uuid} {layout.partuuid(one)} {one.label}" for one in mounted]
    facts = {
        "kernel": booted_kernel(root),
        "grub": grub,
        "prefix": layout.grub_prefix.removesuffix("grub") + grub,
        "table": layout.grub_table,
        "root_fs": layout.root.fs,
        "partitions": "\n".join(rows),
    }
    root.write(_FACTS, "".join(f"{name}={shlex.quote(value)}\n" for name, value in facts.items()))
    _link_installed(root, grub)


def _link_installed(root: ImageRoot, grub: str) -> None:
    """Put the stand-ins of the installed programs in PATH. A dangling link would fail `chmod +x /usr/local/bin/*`."""
    for name in _programs(grub):
        local = f"usr/local/bin/{name}"
        if root.is_file(f"{_FOLDER}/bin/{name}") and not root.is_file(local) and not root.is_link(local):
            root.write_link(local, f"/{_TOOLS}")


def _grub_of(root: ImageRoot) -> str:
    return "grub" if root.is_file("usr/bin/dpkg") else "grub2"


def remove_boot_tools(layer: ImageRoot) -> None:
    """Remove the stand-ins from the copy of a host's disk, except where the host has replaced them."""
    own = [_APT, _DPKG, _FACTS, *_SCRIPTS, *_FOR_INITRAMFS]
    for grub in _GRUBS:
        own += [path for path in _covered(grub) if _MARK in (layer.start(path, 100) or b"")]
        for name in _programs(grub):
            own.append(f"{_FOLDER}/bin/{name}")
            if layer.link(f"usr/local/bin/{name}") == f"/{_TOOLS}":
                own.append(f"usr/local/bin/{name}")
    for path in own:
        layer.remove(path)
    hooks = [str(Path(path).parent) for path in _SCRIPTS]
    for folder in (f"{_FOLDER}/bin", f"{_FOLDER}/initramfs", *hooks, "usr/share/initramfs-tools"):
        layer.remove_empty_folder(folder)
