variable "networks" {
  type = list(object({ vpc = optional(string, "vpc-0123456789abcdef0") }))
}

resource "aws_internet_gateway" "this" { vpc_id = var.networks[0].vpc }
