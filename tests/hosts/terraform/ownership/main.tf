# The plan's guard has to refuse each resource whose name begins with `refused`, and no other.
# plan.json is OpenTofu's plan of this; test_recorded_plan.py says how to record it again.

provider "aws" {
  region                      = "us-east-1"
  access_key                  = "none"
  secret_key                  = "none"
  skip_credentials_validation = true
  skip_metadata_api_check     = true
  skip_requesting_account_id  = true
}

variable "production" { default = "vpc-0123456789abcdef0" }

resource "aws_vpc" "own" { cidr_block = "10.0.0.0/16" }
resource "aws_vpc" "counted" {
  count      = 2
  cidr_block = "10.1.0.0/16"
}
resource "aws_vpc" "keyed" {
  for_each   = toset(["a", "b"])
  cidr_block = "10.2.0.0/16"
}

# It is read only during the apply, and may find any VPC.
data "aws_vpc" "found" { depends_on = [aws_vpc.own] }

locals {
  own     = aws_vpc.own.id
  found   = data.aws_vpc.found.id
  maybe   = length(aws_vpc.own.id) > 3
  index   = length(aws_vpc.own.id) % 2
  key     = local.maybe ? "a" : "b"
  all_own = local.maybe ? [local.own] : aws_vpc.counted[*].id
  mixed   = local.maybe ? [local.own] : [local.own, var.production]
}
