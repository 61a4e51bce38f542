# One lookup of each kind for which nomad-testkit prints a resource.
variable "environment" { default = "test" }
variable "zone_id" { default = "Z0PRODUCTION" }
variable "key_arn" { default = "arn:aws:kms:us-east-1:111122223333:key/1234abcd-12ab-34cd-56ef-1234567890ab" }

locals {
  prefix = "team-${var.environment}"
}

data "aws_caller_identity" "this" {}

# Not corp.example: another test leaves a zone of that name in the shared cloud, which would answer.
data "aws_route53_zone" "public" { name = "shop.example." }
data "aws_route53_zone" "by_id" { zone_id = var.zone_id }
data "aws_route53_zone" "private" {
  name         = "corp.internal"
  private_zone = true
}
data "aws_kms_alias" "keyring" { name = "alias/nomad-keyring" }
data "aws_kms_key" "keyring" { key_id = "alias/nomad-keyring" }
data "aws_kms_key" "by_id" { key_id = var.key_arn }
data "aws_iam_instance_profile" "nodes" { name = "nomad-nodes" }
data "aws_iam_role" "nodes" { name = format("%s-nodes", local.prefix) }
data "aws_iam_policy" "boundary" { name = "boundary" }
data "aws_iam_user" "deploy" { user_name = "deploy" }
data "aws_iam_group" "operators" { group_name = "operators" }
data "aws_s3_bucket" "each" {
  for_each = toset(["logs", "scripts"])
  bucket   = "${data.aws_caller_identity.this.account_id}-${each.key}"
}
data "aws_s3_object" "licence" {
  bucket = data.aws_s3_bucket.each["scripts"].id
  key    = "nomad.hclic"
}
data "aws_secretsmanager_secret" "gossip" { name = "${local.prefix}/gossip" }
data "aws_secretsmanager_secret_version" "gossip" { secret_id = data.aws_secretsmanager_secret.gossip.id }
data "aws_secretsmanager_secret_version" "token" { secret_id = "token" }
data "aws_ssm_parameter" "datacenter" { name = "/${var.environment}/datacenter" }
data "aws_acm_certificate" "wildcard" {
  domain   = "*.corp.example"
  statuses = ["ISSUED"]
}
data "aws_key_pair" "operators" { key_name = "operators" }
data "aws_ecr_repository" "web" { name = "web" }
data "aws_sns_topic" "alarms" { name = "alarms" }
data "aws_sqs_queue" "drain" { name = "drain" }
data "aws_dynamodb_table" "locks" { name = "locks" }
data "aws_cloudwatch_log_group" "nomad" { name = "/nomad" }
data "aws_efs_file_system" "shared" { tags = { Name = "shared" } }
data "aws_eip" "ingress" { tags = { Name = "ingress" } }
data "aws_lb_target_group" "web" { name = "web" }
data "aws_ebs_volume" "data" {
  filter {
    name   = "tag:Name"
    values = ["data"]
  }
}
data "aws_vpc" "main" { tags = { Name = local.prefix } }
data "aws_subnet" "first" {
  vpc_id = data.aws_vpc.main.id
  tags   = { Name = "first" }
}
data "aws_subnets" "private" {
  filter {
    name   = "vpc-id"
    values = [data.aws_vpc.main.id]
  }
  filter {
    name   = "tag:Name"
    values = ["private-*"]
  }
}
data "aws_security_group" "nodes" {
  vpc_id = data.aws_vpc.main.id
  name   = "nodes"
}
data "terraform_remote_state" "network" {
  backend = "s3"
  config  = { bucket = "team-states", key = "network.tfstate", region = "us-east-1" }
}

output "found" {
  value = [data.aws_subnets.private.ids[2], data.terraform_remote_state.network.outputs.domain]
}

# Names that only the apply rejects, and an id in a variable.
variable "ami" {}
variable "security_groups" { default = ["sg-0123456789abcdef0"] }

resource "aws_instance" "server" {
  ami                    = var.ami
  instance_type          = "t3.micro"
  subnet_id              = "subnet-0123456789abcdef0"
  key_name               = "on-call"
  iam_instance_profile   = "nomad-servers"
  vpc_security_group_ids = var.security_groups
}

# What the configuration creates itself, in a first stage.
resource "aws_ssm_parameter" "own" {
  name  = "/own"
  type  = "String"
  value = "own"
}
data "aws_ssm_parameter" "own" { name = "/own" }
