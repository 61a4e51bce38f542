#!/usr/bin/env python3
"""Install Consul and run-consul on this host, to make an image of it.

python3 install_consul.py --version 1.14.0
python3 install_consul.py --download-url file:///tmp/consul.zip --sha256 HEX
"""

from __future__ import annotations

import sys

from host_install import install_main

main = install_main(
    "consul", "consul_acl.py", "consul_options.py", "host_aws_api.py", "host_dns.py", "setup_systemd_resolved.py"
)

if __name__ == "__main__":
    sys.exit(main())
