#!/usr/bin/env python3
"""Install Nomad and run-nomad on this host, to make an image of it.

python3 install_nomad.py --version 1.6.1
python3 install_nomad.py --download-url file:///tmp/nomad.zip --sha256 HEX
"""

from __future__ import annotations

import sys

from host_install import install_main

main = install_main(
    "nomad", "consul_acl.py", "drain_at_scale_in.py", "nomad_agent.py", "nomad_options.py", "wait_for_consul.py"
)

if __name__ == "__main__":
    sys.exit(main())
