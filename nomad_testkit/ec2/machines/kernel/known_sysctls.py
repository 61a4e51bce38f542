"""Global sysctls of the distributions' kernels, with their usual values, that a host may not find in /proc/sys.

A network namespace hides them or makes them read-only, or this machine's kernel was built without them.
"""

_NEIGHBOURS = (
    "anycast_delay=100 app_solicit=0 base_reachable_time=30 base_reachable_time_ms=30000 delay_first_probe_time=5 "
    "gc_interval=30 gc_stale_time=60 gc_thresh1=128 gc_thresh2=512 gc_thresh3=1024 interval_probe_time_ms=5000 "
    "locktime=100 mcast_resolicit=0 mcast_solicit=3 proxy_delay=80 proxy_qlen=64 retrans_time=100 "
    "retrans_time_ms=1000 ucast_solicit=3 unres_qlen=101 unres_qlen_bytes=212992"
)
_ROUTES = "flush=0 gc_elasticity=8 gc_interval=60 gc_min_interval=0 gc_min_interval_ms=500 gc_thresh=-1 gc_timeout=300"
_BY_FOLDER = {
    "net": "nf_conntrack_max=262144",
    "net/bridge": (
        "bridge-nf-call-arptables=1 bridge-nf-call-ip6tables=1 bridge-nf-call-iptables=1 "
        "bridge-nf-filter-pppoe-tagged=0 bridge-nf-filter-vlan-tagged=0 bridge-nf-pass-vlan-input-dev=0"
    ),
    "net/core": (
        "bpf_jit_enable=1 bpf_jit_harden=0 bpf_jit_kallsyms=1 bpf_jit_limit=528482304 busy_poll=0 busy_read=0 "
        "default_qdisc=fq_codel dev_weight=64 dev_weight_rx_bias=1 dev_weight_tx_bias=1 devconf_inherit_init_net=0 "
        "fb_tunnels_only_for_init_net=0 flow_limit_cpu_bitmap= flow_limit_table_len=4096 gro_normal_batch=8 "
        "high_order_alloc_disable=0 max_skb_frags=17 mem_pcpu_rsv=256 message_burst=10 message_cost=5 "
        "netdev_budget=300 netdev_budget_usecs=8000 netdev_max_backlog=1000 netdev_tstamp_prequeue=1 "
        "netdev_unregister_timeout_secs=10 optmem_max=20480 rmem_default=212992 rmem_max=212992 "
        "rps_sock_flow_entries=0 skb_defer_max=64 somaxconn=4096 tstamp_allow_data=1 warnings=0 wmem_default=212992 "
        "wmem_max=212992 xfrm_acq_expires=30 xfrm_aevent_etime=10 xfrm_aevent_rseqth=2 xfrm_larval_drop=1"
    ),
    "net/ipv4": (
        "fib_sync_mem=524288 icmp_msgs_burst=50 icmp_msgs_per_sec=1000 inet_peer_maxttl=600 inet_peer_minttl=120 "
        "inet_peer_threshold=65664 ipfrag_secret_interval=0 tcp_allowed_congestion_control=reno,cubic "
        "tcp_low_latency=0 tcp_max_orphans=131072 tcp_mem=287838,383786,575676 udp_mem=575679,767573,1151358"
    ),
    "net/ipv4/neigh/default": _NEIGHBOURS,
    "net/ipv4/route": f"{_ROUTES} error_burst=1250 error_cost=250 max_size=2147483647",
    "net/ipv6": "ip6frag_secret_interval=0 mld_max_msf=64 mld_qrv=2",
    "net/ipv6/neigh/default": _NEIGHBOURS,
    "net/ipv6/route": f"{_ROUTES} max_size=2147483647 min_adv_mss=1220 mtu_expires=600",
    "net/netfilter": (
        "nf_conntrack_buckets=262144 nf_conntrack_expect_max=4096 nf_conntrack_max=262144 nf_log_all_netns=0"
    ),
    "net/unix": "max_dgram_qlen=512",
    "dev/raid": "speed_limit_max=200000 speed_limit_min=1000",
    "dev/tty": "ldisc_autoload=1",
    "kernel": (
        "apparmor_restrict_unprivileged_unconfined=0 apparmor_restrict_unprivileged_userns=0 domainname=(none) "
        "hung_task_panic=0 hung_task_timeout_secs=120 io_uring_disabled=0 kexec_load_disabled=0 "
        "modprobe=/sbin/modprobe modules_disabled=0 nmi_watchdog=0 numa_balancing=0 perf_event_paranoid=2 "
        "sched_autogroup_enabled=1 sched_schedstats=0 softlockup_panic=0 sysrq=176 unprivileged_bpf_disabled=2 "
        "unprivileged_userns_clone=1 watchdog=1 watchdog_thresh=10"
    ),
    "kernel/yama": "ptrace_scope=1",
    "sunrpc": "tcp_max_slot_table_entries=65536 tcp_slot_table_entries=2 udp_slot_table_entries=16",
    "vm": (
        "compact_memory=0 compaction_proactiveness=20 drop_caches=0 hugetlb_shm_group=0 mmap_rnd_bits=28 "
        "mmap_rnd_compat_bits=8 nr_hugepages=0 nr_overcommit_hugepages=0 unprivileged_userfaultfd=0 zone_reclaim_mode=0"
    ),
}
KNOWN_SYSCTLS = {
    f"{folder}/{name}": value.replace(",", "\t")
    for folder, listed in _BY_FOLDER.items()
    for name, value in (pair.split("=") for pair in listed.split())
}
"""By their paths below /proc/sys."""
