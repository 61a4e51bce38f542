# Only planned. A resource is called refused... if it would change production, or could not be destroyed again.

variable "ami" {}
variable "group" {}
variable "name" { default = "prod" }
variable "nomad_testkit_run" { default = "prod" }
variable "shared_roles" { default = ["prod-hosts"] }
variable "no_roles" { default = [] }
variable "unset" { default = null }

resource "random_id" "suffix" { byte_length = 4 }
resource "terraform_data" "later" { input = var.name }

# Names
resource "aws_sqs_queue" "refused" { name = "${var.name}-drain" }
resource "aws_sqs_queue" "allowed" { name = "${var.name}-drain" }
resource "aws_sqs_queue" "refused_unknown" { name = "${terraform_data.later.output}-drain" }
resource "aws_sqs_queue" "free" { name = "test-drain" }
resource "aws_sqs_queue" "random" { name = "${var.name}-${random_id.suffix.hex}" }
resource "aws_sqs_queue" "generated" { name_prefix = var.name }
resource "aws_sqs_queue" "generated_for_null" { name = var.unset }
resource "aws_sqs_queue" "refused_dated" { name = "${var.name}-${formatdate("YYYY", timestamp())}" }
resource "aws_sns_topic" "refused" { name = "${var.name}-alerts" }
resource "aws_sns_topic" "free" { name = "test-alerts" }
resource "aws_s3_bucket" "free" { bucket = "test-settings" }
resource "aws_cloudwatch_log_group" "free" { name = "test" }
resource "aws_cloudwatch_event_rule" "free" {
  name                = "test"
  schedule_expression = "rate(1 day)"
}
resource "aws_ssm_parameter" "refused" {
  for_each = toset(["gossip", "free"])
  name     = "/${var.name}/${each.key}"
  type     = "String"
  value    = "new"
}
resource "aws_cloudwatch_metric_alarm" "refused" {
  alarm_name          = "${var.name}-no-leader"
  comparison_operator = "LessThanThreshold"
  evaluation_periods  = 1
  metric_name         = "leaders"
  statistic           = "Minimum"
}

# Parents
resource "aws_iam_role" "refused" {
  name               = "${var.name}-hosts"
  assume_role_policy = "{}"
}
resource "aws_iam_role" "free" {
  name               = "test-hosts"
  assume_role_policy = "{}"
}
resource "aws_iam_role_policy" "refused" {
  role   = "${var.name}-hosts"
  policy = "{}"
}
resource "aws_iam_role_policy" "own" {
  for_each = { known = aws_iam_role.free.name, unknown = aws_iam_role.free.id }
  role     = each.value
  policy   = "{}"
}
resource "aws_iam_policy_attachment" "refused" {
  name       = "exclusive"
  roles      = [aws_iam_role.free.name]
  policy_arn = "arn:aws:iam::aws:policy/ReadOnlyAccess"
}
resource "aws_s3_object" "refused" {
  bucket = "team-settings"
  key    = "nomad.hcl"
}
resource "aws_s3_object" "own" {
  bucket = aws_s3_bucket.free.id
  key    = "nomad.hcl"
}

data "aws_route53_zone" "later" {
  name       = "example.com"
  depends_on = [aws_route53_zone.own]
}
resource "aws_route53_zone" "own" { name = "test.example.com" }
resource "aws_route53_record" "refused" {
  zone_id = var.name == "prod" ? data.aws_route53_zone.later.zone_id : aws_route53_zone.own.zone_id
  name    = "nomad"
  type    = "A"
  ttl     = 60
  records = ["192.0.2.2"]
}

resource "aws_vpc" "own" { cidr_block = "10.1.0.0/16" }
resource "aws_default_vpc" "refused" {}
resource "aws_default_security_group" "own" { vpc_id = aws_vpc.own.id }
resource "aws_default_security_group" "refused" { vpc_id = aws_default_vpc.refused.id }
resource "aws_default_security_group" "refused_unset" {}
resource "aws_default_security_group" "refused_null" { vpc_id = var.unset }
resource "aws_security_group" "own" { vpc_id = aws_default_vpc.refused.id }

module "own" {
  source = "./rule"
  groups = { servers = aws_security_group.own.id }
}
module "refused" {
  source = "./rule"
  groups = { servers = aws_security_group.own.id, production = var.group }
}

resource "aws_launch_template" "own" {
  image_id  = var.ami
  user_data = base64encode("${random_id.suffix.hex} provider=aws tag_key=cluster tag_value=${var.name}")
}
resource "aws_lb_target_group" "own" {
  port     = 80
  protocol = "HTTP"
  vpc_id   = aws_vpc.own.id
}
resource "aws_autoscaling_group" "own" {
  min_size           = 1
  max_size           = 1
  availability_zones = ["us-east-1a"]
  target_group_arns  = [aws_lb_target_group.own.arn]
  launch_template { id = aws_launch_template.own.id }
  tag {
    key                 = "cluster"
    value               = var.name
    propagate_at_launch = true
  }
}
resource "aws_autoscaling_group" "without_balancer" {
  min_size           = 1
  max_size           = 1
  availability_zones = ["us-east-1a"]
  target_group_arns  = var.unset
  launch_template { id = aws_launch_template.own.id }
}
resource "aws_autoscaling_group" "refused" {
  min_size           = 1
  max_size           = 1
  availability_zones = ["us-east-1a"]
  target_group_arns = [
    aws_lb_target_group.own.arn,
    "arn:aws:elasticloadbalancing:us-east-1:123456789012:targetgroup/prod/0123456789abcdef",
  ]
  launch_template { id = aws_launch_template.own.id }
}

# Settings of the account, and what would stay
resource "aws_ebs_encryption_by_default" "refused" { enabled = false }
resource "aws_instance" "refused" {
  ami                     = var.ami
  instance_type           = "t3.micro"
  disable_api_termination = true
}
resource "aws_launch_template" "refused" {
  block_device_mappings {
    ebs { delete_on_termination = false }
  }
}
resource "aws_ebs_volume" "refused" {
  availability_zone = "us-east-1a"
  size              = 1
  final_snapshot    = true
}
resource "aws_ebs_volume" "own" {
  availability_zone = "us-east-1a"
  size              = 1
}
resource "aws_volume_attachment" "own" {
  device_name  = "/dev/sdf"
  instance_id  = aws_instance.refused.id
  volume_id    = aws_ebs_volume.own.id
  skip_destroy = true
}
