# A colocated cluster as users have it: the AWS provider, a module for each group, and no word of nomad_testkit.

terraform {
  required_version = ">= 1.4"

  required_providers {
    aws = {
      source  = "hashicorp/aws"
      version = ">= 5.62"
    }
  }
}

provider "aws" {
  region = var.aws_region
}

locals {
  join = "--cluster-tag-key ${var.cluster_tag_key} --cluster-tag-value ${var.cluster_tag_value}"
}

resource "aws_security_group" "agents" {
  name_prefix = "${var.cluster_name}-"
  description = "SSH and the agents"

  dynamic "ingress" {
    for_each = { SSH = 22, Nomad = 4646, Consul = 8500, DNS = 8600 }

    content {
      description = ingress.key
      protocol    = "tcp"
      from_port   = ingress.value
      to_port     = ingress.value
      cidr_blocks = var.allowed_inbound_cidr_blocks
    }
  }

  ingress {
    description = "DNS"
    protocol    = "udp"
    from_port   = 8600
    to_port     = 8600
    cidr_blocks = var.allowed_inbound_cidr_blocks
  }

  ingress {
    description = "between the hosts"
    from_port   = 0
    to_port     = 0
    protocol    = "-1"
    self        = true
  }

  egress {
    from_port   = 0
    to_port     = 0
    protocol    = "-1"
    cidr_blocks = ["0.0.0.0/0"]
  }
}

module "servers" {
  source = "./group"

  name              = "${var.cluster_name}-servers"
  ami_id            = var.ami_id
  size              = var.num_servers
  warmup            = var.server_warmup
  ssh_key_name      = var.ssh_key_name
  security_group_id = aws_security_group.agents.id
  tags              = { (var.cluster_tag_key) = var.cluster_tag_value }

  user_data = <<-EOT
    #!/bin/bash
    set -e
    /opt/consul/bin/run-consul --server ${local.join}
    /opt/nomad/bin/run-nomad --server --num-servers ${var.num_servers}
  EOT
}

resource "terraform_data" "half_way" {
  depends_on = [module.servers]

  provisioner "local-exec" {
    command     = var.client_command
    environment = { LICENSE = nonsensitive(var.license) }
  }
}

module "clients" {
  source     = "./group"
  depends_on = [terraform_data.half_way]

  name              = "${var.cluster_name}-clients"
  ami_id            = var.ami_id
  size              = var.num_clients
  warmup            = 0
  ssh_key_name      = var.ssh_key_name
  security_group_id = aws_security_group.agents.id

  user_data = <<-EOT
    #!/bin/bash
    set -e
    /opt/consul/bin/run-consul --client ${local.join}
    /opt/nomad/bin/run-nomad --client --enable-raw-exec --node-class ${var.node_class}
  EOT
}
