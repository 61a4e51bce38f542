#!/bin/sh
# Packages start their services with this program. While setup.py installs them, this one comes first in PATH.
exit 0
