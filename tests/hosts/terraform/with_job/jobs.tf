# A job for the cluster in ../colocated. No test can install this provider.

provider "nomad" {
  address = "https://nomad.invalid"
}

resource "nomad_job" "idle" {
  depends_on = [module.clients]

  jobspec = templatefile("${path.module}/jobs/idle.hcl.tftpl", {
    node_class = var.node_class
    group      = aws_security_group.agents.id
  })
}
