"""Require that a configuration has deployed as many servers and clients as the settings ask for."""

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.results.result import DEFECT, FAILED, Result
from nomad_testkit.words import counted


def missing_hosts(cluster: Cluster) -> list[Result]:
    """Return a failure for each role with too few hosts. More are fine: other groups, or the servers, may have it too.

    Every other check expects the sizes that Terraform has deployed. An attached cluster was given no size.
    """
    example = cluster.example
    if not isinstance(example, TerraformExample) or not cluster.has("nomad"):
        return []
    results = []
    for role, wanted in example.current_sizes.items():
        if (found := getattr(example.sizes, role)) < wanted:
            hosts = counted(found, "Nomad server" if role == "nomad_servers" else "Nomad client")
            cause = f"the configuration deploys {hosts}, although {role} asks for {wanted}"
            if variable := example.size_variable_of(role):
                cause += f" through the variable {variable}"
            remedy = f"Pass the size on to the group of hosts, or lower {role}."
            results.append(Result(DEFECT, f"too-few-hosts: {role}", FAILED, cause, remedy, (f"{found} of {wanted}",)))
    return results
