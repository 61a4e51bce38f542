variable "groups" {}

locals {
  groups = var.groups
}

resource "aws_security_group_rule" "this" {
  for_each          = local.groups
  security_group_id = each.value
  type              = "ingress"
  protocol          = "tcp"
  from_port         = 4646
  to_port           = 4648
  self              = true
}
