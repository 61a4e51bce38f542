variable "vpc" {
  default  = "vpc-0123456789abcdef0"
  nullable = false
}

resource "aws_internet_gateway" "this" { vpc_id = var.vpc }
