"""Which values a kernel accepts for a setting, judged by the form of its present value."""

import errno
import re

from nomad_testkit.ec2.machines.kernel.fuse import failure

_NUMBER = re.compile(r"-?(0[xX][0-9a-fA-F]{1,16}|0[0-7]{0,22}|[1-9][0-9]{0,19})")
_INT, _LONG = 2**31 - 1, 2**64 - 1
_RANGES = {
    r"vm/swappiness": (0, 200),
    r"vm/(dirty_(background_)?ratio|compaction_proactiveness|min_(slab|unmapped)_ratio)": (0, 100),
    r"vm/drop_caches": (1, 4),
    r"vm/(overcommit_memory|panic_on_oom)|fs/(suid_dumpable|protected_(fifos|regular))|kernel/kptr_restrict": (0, 2),
    r"net/core/bpf_jit_(enable|harden)|kernel/unprivileged_bpf_disabled|ksm/run": (0, 2),
    r"fs/protected_(hard|sym)links|kernel/(dmesg_restrict|nmi_watchdog|watchdog)|.*khugepaged/defrag": (0, 1),
    r"kernel/yama/ptrace_scope": (0, 3),
    r"kernel/pid_max": (301, 2**22),
    r"fs/nr_open": (64, _INT - 63),
    r"vm/watermark_scale_factor": (1, 3000),
    r"net/core/[rw]mem_(max|default)": (2304, _INT),
    r"vm/(max_map_count|min_free_kbytes|vfs_cache_pressure)|fs/inotify/.*|net/(netfilter/)?nf_conntrack_max": (0, _INT),
    r"net/ipv4/ping_group_range": (0, 2**32 - 2),
    r"net/core/netdev_max_backlog": (-_INT, _INT),
    r"(.*/)?nr_(overcommit_)?hugepages|vm/.*bytes|fs/(file-max|aio-max-nr)|kernel/shm(max|all)": (0, _LONG),
}
_CHOICES = {
    "net/ipv4/tcp_congestion_control": (
        "bbr bic cdg cubic dctcp highspeed htcp hybla illinois lp nv reno scalable vegas veno westwood yeah"
    ),
    "net/core/default_qdisc": "cake codel fq fq_codel fq_pie noqueue pfifo pfifo_fast pie sfq",
    "clocksource0/current_clocksource": "acpi_pm arch_sys_counter hpet kvm-clock tsc xen",
}
_TEXTS = ("kernel/core_pattern", "kernel/domainname", "kernel/watchdog_cpumask")
"""Settings whose text may look like a number."""


def accepted(name: str, present: str, written: str) -> str:
    """Return what a setting reads after a write. Raises OSError for a value that a kernel refuses.

    >>> accepted("net/ipv4/tcp_mem", "1\\t2\\t3", "0x10 20\\n")
    '16\\t20\\t3'
    >>> accepted("transparent_hugepage/enabled", "always [madvise] never", "never\\n")
    'always madvise [never]'
    """
    words, before = written.replace("\0", " ").split(), present.split()
    if name in _CHOICES or (re.search(r"\[.+\]", present) and name not in _TEXTS):
        choices = _CHOICES.get(name, re.sub(r"[][]", "", present)).split()
        if len(words) != 1 or words[0] not in choices:
            raise failure(errno.ENOENT if name.startswith("net/") else errno.EINVAL)
        return words[0] if name in _CHOICES else " ".join(f"[{one}]" if one == words[0] else one for one in choices)
    if name in _TEXTS or not before or not all(map(_NUMBER.fullmatch, before)):
        return written.partition("\n")[0]
    low, high = next((span for names, span in _RANGES.items() if re.fullmatch(names, name)), (-_LONG // 2, _LONG))
    numbers = [_number(word) for word in words[: len(before)]]
    if not numbers or not all(number is not None and low <= number <= high for number in numbers):
        raise failure(errno.EINVAL)
    return "\t".join([*map(str, numbers), *before[len(numbers) :]])


def _number(word: str) -> int | None:
    return int(word, 8 if re.fullmatch(r"-?0[0-7]+", word) else 0) if _NUMBER.fullmatch(word) else None
