variable "group" {}
variable "block" {}

resource "aws_vpc_security_group_ingress_rule" "all" {
  security_group_id = var.group
  ip_protocol       = "-1"
  cidr_ipv4         = var.block
}
