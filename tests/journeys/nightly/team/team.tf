# What the team has besides the cluster in tests/hosts/terraform/colocated.

data "aws_ami" "newest" {
  owners      = ["self"]
  most_recent = true

  filter {
    name   = "name"
    values = ["nomad-prod*"]
  }
}

output "next_ami" {
  value = data.aws_ami.newest.id
}

resource "aws_ssm_parameter" "gossip" {
  name      = "/${var.cluster_name}/gossip"
  type      = "String"
  value     = var.cluster_name
  overwrite = true
}

resource "aws_eip" "api" {}

resource "aws_ebs_volume" "data" {
  availability_zone = "us-east-1a"
  size              = 1

  lifecycle {
    prevent_destroy = true
  }
}
