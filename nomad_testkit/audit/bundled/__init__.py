"""The bundled rules, one module per topic.

They follow HashiCorp's production requirements, deployment guides and security models:
https://developer.hashicorp.com/nomad/docs/deploy/production/requirements,
https://developer.hashicorp.com/nomad/docs/architecture/security,
https://developer.hashicorp.com/consul/tutorials/production-vms/production-checklist and
https://developer.hashicorp.com/consul/docs/secure/security-model/core.
"""

from nomad_testkit.audit.bundled import headroom, locked, loss, restart, workloads

__all__ = ["headroom", "locked", "loss", "restart", "workloads"]
