variable "name" {}
variable "block" {}

resource "aws_security_group" "this" { name = var.name }

module "rules" {
  source = "./rules"
  count  = 1
  group  = aws_security_group.this.id
  block  = var.block
}
