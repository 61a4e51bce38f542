variable "given" {}

resource "aws_vpc" "this" { cidr_block = "10.3.0.0/16" }

output "own" { value = aws_vpc.this.id }
output "given" { value = var.given }
