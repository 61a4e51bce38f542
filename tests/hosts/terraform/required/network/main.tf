variable "block" {}
variable "parts" {}
variable "places" {}

resource "aws_vpc" "this" {
  cidr_block = var.block
}

resource "aws_subnet" "this" {
  count             = length(var.parts)
  vpc_id            = aws_vpc.this.id
  cidr_block        = var.parts[count.index]
  availability_zone = element(var.places, count.index)
}

output "vpc_id" { value = aws_vpc.this.id }
output "subnet_ids" { value = aws_subnet.this[*].id }
