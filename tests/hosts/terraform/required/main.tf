# Every variable is required, and none has a name that tells what it is.
variable "a" {}
variable "b" { type = list(any) }
variable "c" { type = list(string) }
variable "d" {}
variable "e" {}
variable "f" { type = object({ kind = string, disk = number, hosts = number, spot = optional(bool) }) }
variable "g" { type = list(object({ from = number, to = number, how = string, who = list(string) })) }
variable "h" {
  type = string
  validation {
    condition     = contains(["production", "staging"], var.h)
    error_message = "Unknown stage."
  }
}
variable "i" {}
variable "j" {}
variable "k" { type = map(string) }
variable "l" {}
variable "m" {}
variable "n" {
  type = number
  validation {
    condition     = var.n >= 3 && var.n % 2 == 1
    error_message = "A quorum needs an odd number."
  }
}
variable "o" {}
variable "p" { type = list(string) }
variable "q" {}
variable "r" {
  validation {
    condition     = can(regex("^cc-[0-9]{4}$", var.r))
    error_message = "Not a cost centre."
  }
}
variable "ami" {}

locals {
  name  = "${var.a}-${var.h}"
  disks = { small = 8, prod = 100 }
}

module "network" {
  source = "./network"
  block  = var.d
  parts  = var.c
  places = var.p
}

resource "aws_security_group" "hosts" {
  name   = local.name
  vpc_id = module.network.vpc_id
  tags   = merge(var.k, { Centre = var.r })
  ingress {
    protocol    = "tcp"
    from_port   = var.l
    to_port     = var.l
    cidr_blocks = concat(var.b, ["${var.i}/32"])
  }
  dynamic "ingress" {
    for_each = var.g
    iterator = rule
    content {
      protocol    = rule.value.how
      from_port   = rule.value.from
      to_port     = rule.value.to
      cidr_blocks = rule.value.who
    }
  }
}

resource "aws_lb" "front" {
  name    = local.name
  subnets = module.network.subnet_ids
}

resource "aws_route53_record" "front" {
  zone_id = var.j
  name    = "nomad.${var.q}"
  type    = "CNAME"
  ttl     = 60
  records = [aws_lb.front.dns_name]
}

module "servers" {
  source  = "./group"
  ami     = var.ami
  subnets = module.network.subnet_ids
  kind    = var.e
  disk    = local.disks[var.m]
  least   = var.n
  most    = var.o
}

module "clients" {
  source  = "./group"
  ami     = var.ami
  subnets = module.network.subnet_ids
  kind    = var.f.kind
  disk    = var.f.disk
  least   = var.f.hosts
  most    = var.f.hosts + 1
}
