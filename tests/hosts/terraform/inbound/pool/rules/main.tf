variable "group" {}
variable "block" {}

resource "aws_vpc_security_group_ingress_rule" "all" {
  security_group_id = var.group
  ip_protocol       = "-1"
  cidr_ipv4         = var.block
}

resource "aws_vpc_security_group_rules_exclusive" "this" {
  security_group_id = var.group
  ingress_rule_ids  = [aws_vpc_security_group_ingress_rule.all.id]
  egress_rule_ids   = []
}
