drop tcp dport 4648
