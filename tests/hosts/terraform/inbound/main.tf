# Each way to open a port to the internet. tests/hosts/terraform/test_inbound_on_aws.py has what the account gets instead.
variable "ami" {}
variable "world" { default = "0.0.0.0/0" }
variable "office" {
  default   = "198.51.100.0/24"
  sensitive = true
}

provider "aws" { alias = "second" }

data "aws_vpc" "default" { default = true }
resource "aws_eip" "nat" {}
resource "aws_security_group" "separate" { name = "separate" }

resource "aws_instance" "server" {
  ami                    = var.ami
  instance_type          = "t3.micro"
  vpc_security_group_ids = [aws_security_group.inline.id, aws_security_group.separate.id]
}

locals {
  unset = { description = "", ipv6_cidr_blocks = [], prefix_list_ids = [], security_groups = [], self = false }
}

resource "aws_security_group" "inline" {
  name = "inline"
  ingress {
    protocol         = "6"
    from_port        = 22
    to_port          = 22
    cidr_blocks      = ["0.0.0.0/0"] # for the operators
    ipv6_cidr_blocks = ["::/0"]
    security_groups  = [aws_security_group.separate.id]
  }
  ingress {
    protocol    = "udp"
    from_port   = 22
    to_port     = 22
    cidr_blocks = [var.world, data.aws_vpc.default.cidr_block]
  }
  ingress {
    protocol    = "tcp"
    from_port   = 443
    to_port     = 443
    cidr_blocks = ["${aws_eip.nat.public_ip}/32", "10.0.0.0/8"]
  }
  dynamic "ingress" {
    for_each = [4646, 8500]
    iterator = port
    content {
      protocol    = "tcp"
      from_port   = port.value
      to_port     = port.value
      cidr_blocks = [for first in [0, 128] : "${first}.0.0.0/1"]
    }
  }
  dynamic "egress" {
    for_each = ["-1"]
    content {
      protocol    = egress.value
      from_port   = 0
      to_port     = 0
      cidr_blocks = [var.world]
    }
  }
}

resource "aws_security_group" "assigned" {
  name    = "assigned"
  ingress = [merge(local.unset, { protocol = "-1", from_port = 0, to_port = 0, cidr_blocks = [var.world] })]
}

resource "aws_security_group_rule" "counted" {
  count             = 2
  security_group_id = aws_security_group.separate.id
  type              = "ingress"
  protocol          = "tcp"
  from_port         = 8300 + count.index
  to_port           = 8300 + count.index
  cidr_blocks       = count.index == 0 ? [var.world] : [var.office]
}

resource "aws_vpc_security_group_ingress_rule" "each" {
  provider          = aws.second
  for_each          = { world = [4647, var.world], own = [4647, data.aws_vpc.default.cidr_block], api = [4646, var.world] }
  security_group_id = aws_security_group.separate.id
  ip_protocol       = "tcp"
  from_port         = each.value[0]
  to_port           = each.value[0]
  cidr_ipv4         = each.value[1]
}

module "pool" {
  source   = "./pool"
  for_each = { open = var.world, closed = data.aws_vpc.default.cidr_block }
  name     = each.key
  block    = each.value
}
