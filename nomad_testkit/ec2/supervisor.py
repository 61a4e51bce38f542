"""The process that is the cloud: API, metadata, resolver and machines, inside namespaces of its own.

`warden` starts it through unshare(1) as pid 1 of a pid namespace. Pid 1 only reaps processes; its child does the work.
When either ends, the kernel ends all hosts, unmounts their disks and removes the network.
"""

import gc
import inspect
import json
import logging
import os
import signal
import socket
import sys
import threading
from collections.abc import Callable, Mapping
from dataclasses import asdict
from pathlib import Path
from typing import Any

from nomad_testkit import programs
from nomad_testkit.ec2.api_failures import LOG_FORMAT, log_crash, log_uncaught
from nomad_testkit.ec2.control import USER_OPERATIONS, CloudConfig, peer_of
from nomad_testkit.ec2.cpu import cpu_by_owner
from nomad_testkit.ec2.installer import Installer
from nomad_testkit.ec2.machines.boot_budget import BootBudget
from nomad_testkit.ec2.machines.cgroups import CgroupTree
from nomad_testkit.ec2.machines.layers import ImageStore
from nomad_testkit.ec2.machines.spec import NO_EGRESS, ONLY_PROVISIONING
from nomad_testkit.ec2.registry.blobs import Blobs
from nomad_testkit.ec2.registry.store import Store, machine_launcher
from nomad_testkit.ec2.vpc.egress import EGRESS_RESOLVER, closing_rules, egress_rules
from nomad_testkit.ec2.vpc.network import (
    API_ADDRESS,
    METADATA_ADDRESS,
    RESOLVER_ADDRESSES,
    CloudAddresses,
    apply_rules,
    open_cloud,
)
from nomad_testkit.errors import NEEDS_ROOT, TestkitError
from nomad_testkit.files.formats import this_release
lazy from nomad_testkit.ec2.api.moto_loading import prepare_moto
lazy from nomad_testkit.ec2.api.server import ApiServer
lazy from nomad_testkit.ec2.api.service import CloudApi
lazy from nomad_testkit.ec2.imds.server import MetadataService
lazy from nomad_testkit.ec2.machines.isolation import IdPool, Isolation
lazy from nomad_testkit.ec2.machines.provisioning_egress import ProvisioningEgress
lazy from nomad_testkit.ec2.machines.registry import Machines
lazy from nomad_testkit.ec2.machines.runtime import Cloud
lazy from nomad_testkit.ec2.machines.sizes import HostSizes
lazy from nomad_testkit.ec2.registry.front import RegistryFront
lazy from nomad_testkit.ec2.vpc.certificates import CertificateAuthority
lazy from nomad_testkit.ec2.vpc.names import private_domain
lazy from nomad_testkit.ec2.vpc.resolver import Resolver

log = logging.getLogger(__name__)

_RUN = Path("/run")
_FOLDER = _RUN / "cloud"


def main() -> None:
    """Run the cloud whose configuration is on standard input.

    The arguments are two file descriptors: the control socket, and a pipe that closes when the process that wants the
    cloud ends.
    """
    if os.getpid() == 1:
        child = os.fork()
        if child:
            _reap_until(child)
    logging.basicConfig(level=logging.INFO, format=LOG_FORMAT)
    log_uncaught("its supervisor")
    logging.getLogger("werkzeug").setLevel(logging.WARNING)
    config = CloudConfig.from_json(sys.stdin.read())
    control = socket.socket(fileno=int(sys.argv[1]))
    Supervisor(config).run(control, maker=int(sys.argv[2]))


def _reap_until(child: int) -> None:
    """Reap orphaned processes, and exit with the status of `child`."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: os._exit(0))
    while True:
        pid, status = os.wait()
        if pid == child:
            os._exit(os.waitstatus_to_exitcode(status) & 0xFF)


class Supervisor:
    """Starts the parts of a cloud, and ends the cloud when nobody needs it any more."""

    def __init__(self, config: CloudConfig) -> None:
        self._config = config
        self._addresses = CloudAddresses(config.index)
        self._cgroups = CgroupTree.of_parents(config.cgroups)
        self._boots = BootBudget(Path(config.state_dir).parent)  # now: the cloud's own /run will hide the folder
        self._leases = 0
        self._leased = False
        self._kept = False
        self._changed = threading.Condition()
        self._over = False
        self._operations: dict[str, Callable[..., Mapping[str, Any] | None]] = {
            "lease": self._lease,
            "keep": self._keep,
            "shutdown": self._shutdown,
            "stats": self._stats,
        }
        """What connections can ask for; `_serve` adds the operations of the API."""

    def run(self, control: socket.socket, *, maker: int) -> None:
        """Open the cloud and serve until the last lease is closed, or until its maker ends without ever having one."""
        threading.Thread(target=self._outlive, args=(maker,), daemon=True).start()
        self._mount()
        open_cloud(self._addresses, self._config.machine_ports)
        if self._config.has_internet:
            apply_rules(egress_rules(self._config.machine_addresses))
        gc.disable()  # while moto loads, it would look through ever more objects that all stay
        self._serve()
        gc.freeze()
        gc.enable()
        log.info("the cloud is open")
        threading.Thread(target=self._accept, args=(control,), daemon=True).start()
        with self._changed:
            self._changed.wait_for(lambda: self._leased or self._over)
            self._changed.wait_for(lambda: self._over or (self._leases == 0 and not self._kept))
        log.info("the cloud ends: %s", "asked to" if self._over else "nobody holds a lease")
        # No need to join the threads of hosts and servers: the kernel ends everything that they manage.
        os._exit(0)

    def _outlive(self, maker: int) -> None:
        """End the cloud if its maker ends before it gets a lease, even while the cloud still opens."""
        os.read(maker, 1)
        with self._changed:
            if not self._leased:
                log.info("the cloud ends: the process that started it has ended")
                os._exit(0)

    def _mount(self) -> None:
        # A separate /run: systemd-nspawn leaves files there, which must disappear with the cloud.
        programs.run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", _RUN)
        _FOLDER.mkdir()

    def _serve(self) -> None:
        # The lazy imports are slow. By now the namespaces exist, and connections can queue at the control socket.
        prepare_moto(self._config.region)

        config = self._config
        images = ImageStore(_FOLDER / "images", config.images)
        ca = CertificateAuthority("nomad_testkit cloud CA")
        domain = private_domain(config.region)
        isolation = Isolation(config.isolation)
        sizes = None if config.unlimited else HostSizes()
        ids = IdPool(config.index)
        has_internet = config.has_internet
        cloud = Cloud(
            *(_FOLDER, self._cgroups, self._boots, ca.cert_pem, domain, ids, isolation, sizes),
            egress=has_internet,
            trusts_images=config.trust_images,
        )
        machines = Machines(images, cloud)
        gate = None
        if has_internet and not config.egress:
            gate = ProvisioningEgress(machines.containers, config.scheduler)
            gate.start()
        cloud.events = api = CloudApi(
            region=config.region,
            addresses=self._addresses,
            machines=machines,
            images=config.images,
            credentials=config.credentials,
            egress=has_internet,
            balancer_folder=_RUN / "balancers",
            before_balancer=Installer(socket.socket(fileno=config.installer)).require_haproxy,
        )

        def explain(address: str, text: str) -> None:
            if view := api.instance(address):
                machines.explain(view.instance_id, text)

        registry = self._registry(ca, explain)
        api.serve(API_ADDRESS, ca=ca, sites=config.sites, registry=registry, gate=gate)
        MetadataService(api.instance, METADATA_ADDRESS)
        why_closed = ONLY_PROVISIONING if gate else NO_EGRESS
        resolver = Resolver(
            *(config.region, api.instance, EGRESS_RESOLVER if has_internet else None, config.sites),
            unresolved=lambda address, name: explain(address, f"{name} does not resolve: {why_closed}"),
            may_leave=lambda address: gate is None or gate.resolves_for(address),
            records=api.records,
            is_registry=registry.serves,
        )
        resolver.serve(RESOLVER_ADDRESSES)
        self._operations["certificate"] = lambda: {"pem": ca.cert_pem}
        self._operations["given_images"] = lambda: {"ids": list(api.given_images)}
        self._operations["interrupt_spot"] = api.interrupt_spot
        self._operations["machine_side"] = lambda private_ip: {"address": api.machine_side(private_ip)}
        self._operations["save_image"] = lambda image_id, folder: images.save(image_id, Path(folder))
        self._operations["export_image"] = lambda image_id, folder: images.export(image_id, Path(folder))
        self._operations["export_snapshot"] = machines.export_snapshot
        self._operations["lowest_layer"] = lambda image_id: {"layer": str(images.layers(image_id)[-1])}
        self._operations["layers"] = lambda image_id: {"layers": list(map(str, images.layers(image_id)))}
        self._operations["simulated"] = lambda: {"hosts": machines.simulated()}
        self._operations["boot_facts"] = machines.boot_facts
        self._operations["virtual_machine"] = machines.virtual_machine
        self._operations["run"] = lambda instance_id, script, seconds: asdict(
            machines.run(instance_id, script, timeout=seconds)
        )
        self._operations["close"] = lambda is_closed: apply_rules(closing_rules(is_closed=is_closed))
        self._operations["take_lookups"] = api.take_lookups
        self._operations["answer_lookup"] = api.answer_lookup
        self._operations["held_lookups"] = api.held_lookups
        self._operations["release_lookup"] = api.release_lookup
        self._operations["release_download"] = api.release_download
        self._operations["end_holding"] = api.end_holding
        self._operations["add_images"] = api.add_images
        self._operations["remove_image"] = api.remove_image

    def _registry(self, ca: CertificateAuthority, explain: Callable[[str, str], None]) -> RegistryFront:
        """Return the container registry as hosts see it, and add its operations."""
        config = self._config

        def listen(port: int) -> None:
            ApiServer(API_ADDRESS, port, front, ca.server_context(["registry.invalid"], front.serves))

        launcher = machine_launcher(config.machine_namespaces)
        store = Store(Blobs(Path(config.container_folder)), launcher, config.machine_variables, listen)
        front = RegistryFront(store, explain, has_egress=config.egress)
        self._operations["image_folder"] = lambda: {"folder": config.container_folder}
        self._operations["offer_image"] = store.offer
        self._operations["expect_images"] = store.expect
        self._operations["prepare_image"] = store.prepare
        self._operations["container_images"] = lambda: {"names": store.names()}
        self._operations["image_problems"] = lambda: {"problems": [one.fields() for one in store.problems()]}
        return front

    def _accept(self, control: socket.socket) -> None:
        try:
            while True:
                connection, _ = control.accept()
                threading.Thread(target=self._talk, args=(connection,), daemon=True).start()
        except Exception as error:  # clients would wait for answers until their timeouts
            log_crash("its control socket", error)
            os._exit(1)

    def _talk(self, connection: socket.socket) -> None:
        leased = False
        try:
            with connection, connection.makefile("rw") as lines:
                is_owner = peer_of(connection) == os.geteuid()
                for line in lines:
                    request = json.loads(line)
                    leased = leased or request["op"] == "lease"
                    if not is_owner and request["op"] not in USER_OPERATIONS:
                        answer: Mapping[str, Any] = {"error": NEEDS_ROOT}
                    elif request["op"] == "socket":
                        with socket.socket() as inside:
                            socket.send_fds(connection, [b"{}\n"], [inside.fileno()])
                        continue
                    else:
                        answer = self._answer(request)
                    lines.write(json.dumps(answer) + "\n")
                    lines.flush()
        except OSError, ValueError:
            pass  # the client is gone; closing the file fails again on the unwritten answer
        finally:
            if leased:
                with self._changed:
                    self._leases -= 1
                    self._changed.notify_all()

    def _answer(self, request: dict[str, Any]) -> Mapping[str, Any]:
        name = request.pop("op")
        if (operation := self._operations.get(name)) is None:
            return {"error": f"release {this_release()}, which started it, has no such operation"}
        known = inspect.signature(operation).parameters  # a later release may send more
        try:
            return operation(**{key: value for key, value in request.items() if key in known}) or {}
        except (TestkitError, OSError) as error:
            return {"error": str(error)}
        except Exception as error:
            return {"error": log_crash(f"`{name}`", error)}

    def _lease(self) -> None:
        with self._changed:
            self._leases += 1
            self._leased = True
            self._changed.notify_all()

    def _keep(self) -> None:
        self._kept = True

    def _shutdown(self) -> None:
        with self._changed:
            self._over = True
            self._changed.notify_all()

    def _stats(self) -> Mapping[str, Any]:
        return {
            "memory_bytes": self._cgroups.memory_bytes(),
            "cpu_seconds": self._cgroups.cpu_seconds(),
            "cpu_by_owner": cpu_by_owner(),
        }


if __name__ == "__main__":
    main()
