#!/usr/bin/env python3
"""The ExecStop= of nomad.service: drain the client if its auto scaling group is terminating the instance.

Nomad's drain_on_shutdown alone would also drain at each restart and reboot, and leave the node ineligible after it. So
the agent drains on SIGINT only, and this script decides whether to send it. Otherwise systemd goes on with SIGTERM.
https://docs.aws.amazon.com/autoscaling/ec2/userguide/retrieving-target-lifecycle-state-through-imds.html
"""

from __future__ import annotations

import os
import signal
import sys

from host_commons import Clock, HostFault, HttpClient, log
from host_metadata import ADDRESS, Metadata

METADATA_SECONDS = 10.0  # enough on a busy host; without the metadata service, a restart is delayed by this


def stop(pid: int, metadata: Metadata, clock: Clock) -> None:
    """If the instance is scaled in, interrupt the agent and wait for its exit; systemd limits the time."""
    if metadata.target_lifecycle_state() != "Terminated":
        return
    log("the auto scaling group terminates this instance: draining")
    try:
        os.kill(pid, signal.SIGINT)
        while True:  # a second signal, which systemd sends after this script, would abort the drain
            clock.sleep(0.1)
            os.kill(pid, 0)
    except ProcessLookupError:
        return


def main() -> int:
    """Run the script and return its exit status."""
    pid, clock = os.environ.get("MAINPID"), Clock()
    if not pid:  # systemd also runs ExecStop= after the agent has exited by itself
        return 0
    service = HttpClient(ADDRESS, 80, timeout=METADATA_SECONDS)
    try:
        stop(int(pid), Metadata(clock, service, retry_seconds=METADATA_SECONDS), clock)
    except HostFault as fault:
        log(f"error: not draining: {fault}")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
