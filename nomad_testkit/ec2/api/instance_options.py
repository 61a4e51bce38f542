"""The options of an instance that moto forgets. They have no effect on hosts, but Terraform reads them back."""

import re
from collections.abc import Mapping
from typing import Any

from moto.core.responses import ActionResult
from moto.ec2.models.instance_types import INSTANCE_TYPES

from nomad_testkit.ec2.api.parts import Ec2Requests


def keep_options(instance: Any, request: Mapping[str, Any], placement_group: Any) -> None:
    """Give a new instance the options of its launch, and AWS's defaults for the others."""
    processors = INSTANCE_TYPES[instance.instance_type]["VCpuInfo"]
    instance.cpu_options = {
        "CoreCount": processors.get("DefaultCores", processors["DefaultVCpus"]),
        "ThreadsPerCore": processors.get("DefaultThreadsPerCore", 1),
        **request.get("CpuOptions", {}),
    }
    credits = "unlimited" if re.match(r"t[3-9]", instance.instance_type) else "standard"
    instance.cpu_credits = request.get("CreditSpecification", {}).get("CpuCredits", credits)
    instance.enclave_options = {"Enabled": False, **request.get("EnclaveOptions", {})}
    instance.maintenance_options = {"AutoRecovery": "default", **request.get("MaintenanceOptions", {})}
    reservation = request.get("CapacityReservationSpecification")
    instance.capacity_reservation_specification = reservation or {"CapacityReservationPreference": "open"}
    instance.private_dns_name_options = {
        "HostnameType": "ip-name",
        "EnableResourceNameDnsARecord": False,
        "EnableResourceNameDnsAAAARecord": False,
        **request.get("PrivateDnsNameOptions", {}),
    }
    for asked in request["NetworkInterfaces"]:
        own = instance.nics[int(asked["DeviceIndex"])].private_ip_addresses
        known = {address["PrivateIpAddress"] for address in own}
        more = (address["PrivateIpAddress"] for address in asked.get("PrivateIpAddresses", ()))
        own += [{"Primary": False, "PrivateIpAddress": address} for address in more if address not in known]
    placement = instance.placement
    placement.tenancy = request["Placement"].get("Tenancy") or "default"
    if placement_group:
        placement.group_name, placement.group_id = placement_group.group_name, placement_group.id
        if placement_group.partition_count:
            placement.partition_number = request["Placement"].get("PartitionNumber", 1)


class InstanceOptionResponses(Ec2Requests):
    """The requests that read and change these options."""

    def describe_instance_attribute(self) -> ActionResult:
        answer = super().describe_instance_attribute()
        instance = self.ec2_backend.get_instance(self._get_param("InstanceId"))
        if "UserData" in answer.result and not str(instance.user_data or ""):  # Terraform takes "" for user data
            return ActionResult({**answer.result, "UserData": {"Value": None}})
        return answer

    def _security_grp_instance_attribute_handler(self) -> bool:
        # moto gets here for every attribute that it does not know, and would remove all security groups.
        if self._get_param("Groups"):
            return bool(super()._security_grp_instance_attribute_handler())
        self.error_on_dryrun()
        instance = self.ec2_backend.get_instance(self._get_param("InstanceId"))
        if behavior := self._get_param("InstanceInitiatedShutdownBehavior.Value"):
            instance.instance_initiated_shutdown_behavior = behavior
        return True

    def describe_instance_credit_specifications(self) -> ActionResult:
        instances = map(self.ec2_backend.get_instance, self._get_param("InstanceIds", []))
        found = [{"InstanceId": instance.id, "CpuCredits": instance.cpu_credits} for instance in instances]
        return ActionResult({"InstanceCreditSpecifications": found})

    def modify_instance_credit_specification(self) -> ActionResult:
        self.error_on_dryrun()
        changes = self._get_param("InstanceCreditSpecifications", [])
        for change in changes:
            self.ec2_backend.get_instance(change["InstanceId"]).cpu_credits = change.get("CpuCredits", "standard")
        return ActionResult({"SuccessfulInstanceCreditSpecifications": changes})

    def monitor_instances(self) -> ActionResult:
        return self._monitoring("enabled")

    def unmonitor_instances(self) -> ActionResult:
        return self._monitoring("disabled")

    def _monitoring(self, state: str) -> ActionResult:
        self.error_on_dryrun()
        instances = list(map(self.ec2_backend.get_instance, self._get_param("InstanceIds", [])))
        for instance in instances:
            instance.monitoring_state = state
        return ActionResult({"InstanceMonitorings": instances})
