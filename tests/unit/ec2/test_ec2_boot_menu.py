"""Which kernel an image starts and is meant to, and which partitions it expects."""

from pathlib import Path

import pytest

from nomad_testkit.ec2.machines.disk import grub_menu
from nomad_testkit.ec2.machines.disk.importing import keep_expected
from nomad_testkit.ec2.machines.disk.layout import layout_of
from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.ec2.machines.qemu.image import expected_kernel
from nomad_testkit.ec2.vpc.dhcp import response
from nomad_testkit.ec2.vpc.network import HostLink
from nomad_testkit.errors import ImageError

OLD, NEW = "6.1.0-9-cloud-amd64", "6.1.0-10-cloud-amd64"
MENU = """
if [ "${next_entry}" ] ; then
   set default="${next_entry}"
else
   set default="DEFAULT"
fi
function load_video {
  insmod vbe
}
menuentry 'Debian' --class os $menuentry_id_option 'gnulinux-simple-1' {
	linux	/boot/vmlinuz-NEW root=UUID=11-22 ro
}
submenu 'Advanced options' $menuentry_id_option 'gnulinux-advanced-1' {
	menuentry 'Debian, with Linux NEW' $menuentry_id_option 'gnulinux-NEW-advanced-1' {
		linux	/boot/vmlinuz-NEW root=UUID=11-22 ro
	}
	menuentry 'Debian, with Linux OLD' $menuentry_id_option 'gnulinux-OLD-advanced-1' {
		linux	/boot/vmlinuz-OLD root=UUID=11-22 ro
	}
}
"""


def image(folder: Path, default: str = "0", *, first: str = NEW) -> ImageRoot:
    root = ImageRoot(folder)
    for version in (OLD, NEW):
        (folder / "boot/grub").mkdir(parents=True, exist_ok=True)
        (folder / f"boot/vmlinuz-{version}").touch()
    (folder / grub_menu.MENU).write_text(MENU.replace("NEW", first).replace("OLD", OLD).replace("DEFAULT", default))
    (folder / "boot/grub/grubenv").write_text("# GRUB Environment Block\nsaved_entry=1>1\n####")
    return root


@pytest.mark.parametrize(
    ("default", "first", "started", "expected"),
    [
        ("0", NEW, NEW, NEW),
        ("1>1", NEW, OLD, OLD),
        (f"Advanced options>Debian, with Linux {OLD}", NEW, OLD, OLD),
        (f"gnulinux-advanced-1>gnulinux-{OLD}-advanced-1", NEW, OLD, OLD),
        ("${saved_entry}", NEW, OLD, OLD),
        pytest.param(f"Debian, with Linux {OLD}", NEW, NEW, OLD, id="a title without its submenu"),
        pytest.param(f"gnulinux-{OLD}-advanced-1", NEW, NEW, OLD, id="an id without its submenu"),
        pytest.param("0", OLD, OLD, NEW, id="no update-grub"),
    ],
)
def test_the_kernel(tmp_path: Path, default: str, first: str, started: str, expected: str) -> None:
    root = image(tmp_path, default, first=first)
    assert grub_menu.booted_kernel(root) == started
    assert expected_kernel(grub_menu.Menu.of(root), grub_menu.installed_kernels(root))[0] == expected


def test_an_image_without_a_disk_has_the_partitions_that_it_names(tmp_path: Path) -> None:
    root = image(tmp_path)
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc/fstab").write_text("PARTUUID=ab / ext4 rw\nLABEL=BOOT /boot ext4\nUUID=AB-CD /boot/efi vfat\n")
    layout = layout_of(root)
    assert (layout.root.uuid, layout.root.fs_uuid, layout.grub_prefix) == ("ab", "11-22", "(,gpt16)/grub")
    assert [(one.label, one.fs_uuid) for one in layout.partitions if one.mount == "/boot/efi"] == [("", "AB-CD")]


def test_a_build_does_not_change_the_partitions(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("chown", "fchown"):
        monkeypatch.setattr(f"os.{name}", lambda *_, **__: None)
    root = image(tmp_path)
    keep_expected(tmp_path)
    root.write("etc/fstab", "UUID=wrong / ext4 rw\n")
    assert layout_of(root).root.fs_uuid == "11-22"
    root.write("dev/.disk/layout.json", "[]")
    with pytest.raises(ImageError, match="import the image again"):
        layout_of(root)


@pytest.mark.parametrize(
    ("options", "kind"), [(b"\0\x35\1\1\xff", 2), (b"\x0c\1\x35\x35\1\3", 5), (b"\x35\1\7", None), (b"\x35", None)]
)
def test_dhcp_offers_and_acknowledges(options: bytes, kind: int | None) -> None:
    request = b"\1\1\6\0XID!".ljust(240, b"\0") + options
    reply = response(request, HostLink("172.31.16.4", "172.31.16.0/20", "02:00:00:00:00:01"), "ip-1", "ec2.internal")
    if kind is None:
        assert reply is None
        return
    assert reply is not None
    assert (reply[:8], tuple(reply[16:20]), reply[242]) == (b"\2\1\6\0XID!", (172, 31, 16, 4), kind)
    assert bytes([3, 4, 172, 31, 16, 1]) in reply
