"""The simulated kernel of a host: values, sysctls, modules, and whose tuning is reported."""

import errno
import stat
from pathlib import Path

import pytest

from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.ec2.machines.kernel.fuse import WRITABLE
from nomad_testkit.ec2.machines.kernel.modules import REQUESTS, Modules, kernel_of
from nomad_testkit.ec2.machines.kernel.settings import Sysctls
from nomad_testkit.ec2.machines.kernel.stock import is_stock_value, stock_sysctls
from nomad_testkit.ec2.machines.kernel.values import accepted


def files(folder: Path, texts: dict[str, str]) -> Path:
    for name, text in texts.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    return folder


@pytest.mark.parametrize(
    ("name", "present", "written", "expected"),
    [
        ("vm/swappiness", "60", " 10 # a comment\n", "10"),
        ("vm/swappiness", "60", "201", None),
        ("vm/swappiness", "60", "low", None),
        ("vm/swappiness", "60", '"10"', None),
        ("vm/max_map_count", "65530", "256k", None),
        ("vm/max_map_count", "65530", "2147483648", None),
        ("vm/nr_hugepages", "0", "-5", None),
        ("vm/nr_hugepages", "0", "\n", None),
        ("fs/file-max", "9", "9223372036854775807", "9223372036854775807"),
        ("kernel/perf_event_paranoid", "2", "-1", "-1"),
        ("kernel/printk", "4\t4\t1\t7", "3 010", "3\t8\t1\t7"),
        ("kernel/core_pattern", "core", "|/bin/x [%p]\n", "|/bin/x [%p]"),
        ("net/ipv4/tcp_congestion_control", "cubic", "bbr\n", "bbr"),
        ("net/ipv4/tcp_congestion_control", "cubic", "brr\n", None),
        ("transparent_hugepage/enabled", "always [madvise] never", "off", None),
    ],
)
def test_values_are_checked(name: str, present: str, written: str, expected: str | None) -> None:
    if expected is None:
        with pytest.raises(OSError, match=r"Invalid argument|No such file"):
            accepted(name, present, written)
    else:
        assert accepted(name, present, written) == expected


def test_sysctls_never_write_or_reveal_the_machines(tmp_path: Path) -> None:
    source = files(tmp_path, {"vm/swappiness": "60\n", "vm/mmap_rnd_bits": "32\n", "net/core/somaxconn": "4096\n"})
    (source / "vm/swappiness").chmod(0o644)
    (source / "vm/mmap_rnd_bits").chmod(0o600)
    changes: list[tuple[object, ...]] = []
    sysctls = Sysctls(0, lambda *change: changes.append(change), source)
    sysctls.write("vm/swappiness", "1\n", 7)
    assert (sysctls.read("vm/swappiness"), (source / "vm/swappiness").read_text()) == ("1\n", "60\n")
    assert changes == [("vm/swappiness", "1", 7)]
    assert sysctls.read("vm/mmap_rnd_bits") == "28\n"
    assert sysctls.entry("net/netfilter/nf_conntrack_max") == WRITABLE
    real = sysctls.entry("net/core/somaxconn")
    assert (stat.S_ISLNK(real.mode), real.target) == (True, "../../.real/net/core/somaxconn")


KERNEL = {
    "lib/modules/6.8.0-9-aws/modules.dep": "kernel/old.ko:\n",
    "lib/modules/6.9.0-headers/build": "",
    "lib/modules/6.8.0-10-aws/modules.dep": "kernel/md/dm-crypt.ko.zst: kernel/md/dm-mod.ko.zst\nkernel/fs/xfs.ko:\n",
    "lib/modules/6.8.0-10-aws/modules.builtin": "kernel/fs/ext4/ext4.ko\n",
    "lib/modules/6.8.0-10-aws/modules.alias": "alias fs-xfs xfs\nalias block-major-[0-9]-* xfs\nalias gone missing\n",
    "lib/modules/6.8.0-10-aws/modules.builtin.modinfo": "ext4.license=GPL\0ext4.alias=fs-ext3\0",
    "etc/modprobe.d/own.conf": "alias crypt dm-crypt\ninstall cramfs /bin/true\n",
}


@pytest.mark.parametrize(
    ("name", "module"),
    [
        *(("dm_crypt", "dm_crypt"), ("dm-crypt", "dm_crypt"), ("crypt", "dm_crypt"), ("ext4", "ext4")),
        *(("fs-ext3", "ext4"), ("fs_xfs", "xfs"), ("block-major-7-1", "xfs"), ("cramfs", "cramfs")),
        *(("old", None), ("bridge", None), ("gone", None), ("dm", None), ("xfs.ko", None)),
    ],
)
def test_modprobe_needs_a_module_of_the_newest_kernel(name: str, module: str | None, tmp_path: Path) -> None:
    root, changes = ImageRoot(files(tmp_path, KERNEL)), []
    modules = Modules(root, lambda kind, name, pid: changes.append((kind, name)))
    assert kernel_of(root) == "6.8.0-10-aws"
    if module is None:
        with pytest.raises(FileNotFoundError) as caught:
            modules.write(REQUESTS, f"load {name}\n", 1)
        assert (caught.value.errno, changes, modules.names("")) == (errno.ENOENT, [], [])
    else:
        modules.write(REQUESTS, f"load {name}\n", 1)
        assert changes == [("modules", module)]
        assert module in modules.names("")


@pytest.mark.parametrize(
    ("texts", "shown"),
    [({}, True), (KERNEL, False), ({"lib/modules/6.1/modules.dep": "kernel/net/bridge/bridge.ko.xz:\n"}, True)],
)
def test_bridge_is_hidden_only_if_the_images_kernel_lacks_it(
    texts: dict[str, str], shown: bool, tmp_path: Path
) -> None:
    assert ("bridge" in Modules(ImageRoot(files(tmp_path, texts)), lambda *_: None).names("")) == shown


def test_the_distributions_own_sysctls_are_not_the_users(tmp_path: Path) -> None:
    texts = {
        "usr/lib/sysctl.d/50-default.conf": "-kernel.sysrq = 0x10\n# vm.swappiness = 1\n",
        "etc/sysctl.d/10-ptrace.conf": "kernel.yama.ptrace_scope = 1\n",
        "etc/sysctl.d/10-mine.conf": "vm.swappiness = 1\n",
    }
    stock = stock_sysctls(ImageRoot(files(tmp_path, texts)))
    written = [("kernel/sysrq", "16"), ("kernel/sysrq", "0"), ("kernel/yama/ptrace_scope", "1"), ("vm/swappiness", "1")]
    assert [is_stock_value(stock, *one) for one in written] == [True, False, True, False]
