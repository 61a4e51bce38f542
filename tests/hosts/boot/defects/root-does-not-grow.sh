#!/bin/sh
set -eu
touch /etc/growroot-disabled
