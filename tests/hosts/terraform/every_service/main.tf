# Something of every service that the embedded EC2 serves. Each value that the cloud chooses goes into a host's role,
# its security group or its user data.

variable "ami" {}
variable "partner_key" {}

data "aws_kms_alias" "of_aws" { name = "alias/aws/ssm" }
data "terraform_remote_state" "lower" {
  backend = "s3"
  config  = { bucket = "states", key = "lower" }
}

resource "aws_vpc" "a" {
  cidr_block                       = "10.1.0.0/16"
  assign_generated_ipv6_cidr_block = true
}
resource "aws_subnet" "a" {
  count             = 2
  vpc_id            = aws_vpc.a.id
  cidr_block        = "10.1.${count.index}.0/24"
  ipv6_cidr_block   = cidrsubnet(aws_vpc.a.ipv6_cidr_block, 8, count.index)
  availability_zone = ["us-east-1a", "us-east-1b"][count.index]
}
resource "aws_internet_gateway" "a" { vpc_id = aws_vpc.a.id }
resource "aws_eip" "a" {}
resource "aws_nat_gateway" "a" {
  allocation_id = aws_eip.a.id
  subnet_id     = aws_subnet.a[0].id
  depends_on    = [aws_internet_gateway.a]
}
resource "aws_network_interface" "a" { subnet_id = aws_subnet.a[0].id }
resource "aws_vpc_endpoint" "a" {
  vpc_id       = aws_vpc.a.id
  service_name = "com.amazonaws.us-east-1.s3"
}
resource "aws_ec2_managed_prefix_list" "a" {
  name           = "gateways"
  address_family = "IPv4"
  max_entries    = 1
  entry { cidr = "${aws_nat_gateway.a.public_ip}/32" }
}
resource "aws_ebs_volume" "a" {
  availability_zone = "us-east-1a"
  size              = 1
}
resource "aws_launch_template" "a" {
  image_id      = var.ami
  instance_type = "t3.micro"
  user_data     = base64encode(join("\n", concat(["#!/bin/sh"], formatlist("echo %s", concat(local.arns, local.others)))))
}
resource "aws_autoscaling_group" "a" {
  min_size           = 0
  max_size           = 0
  availability_zones = ["us-east-1a"]
  launch_template { id = aws_launch_template.a.id }
}
resource "aws_lb" "a" {
  load_balancer_type = "network"
  internal           = true
  subnets            = aws_subnet.a[*].id
}
resource "aws_lb_target_group" "a" {
  port     = 80
  protocol = "TCP"
  vpc_id   = aws_vpc.a.id
}
resource "aws_lb_listener" "a" {
  load_balancer_arn = aws_lb.a.arn
  port              = 80
  protocol          = "TCP"
  default_action {
    type             = "forward"
    target_group_arn = aws_lb_target_group.a.arn
  }
}

resource "aws_iam_user" "a" { name = "deployer" }
resource "aws_iam_access_key" "a" { user = aws_iam_user.a.name }
resource "aws_iam_role" "other" { assume_role_policy = local.trust }
resource "aws_s3_bucket" "a" { bucket_prefix = "uploads" }
resource "aws_ssm_parameter" "a" {
  name  = "/zones/${aws_route53_zone.a.zone_id}"
  type  = "String"
  value = aws_eip.a.public_ip
}
resource "aws_route53_zone" "a" { name = "a.example" }
resource "aws_route53_record" "a" {
  zone_id = aws_route53_zone.a.zone_id
  name    = "b"
  type    = "AAAA"
  ttl     = 60
  records = [cidrhost(aws_subnet.a[1].ipv6_cidr_block, 5)]
}
resource "aws_route53_health_check" "a" {
  type = "TCP"
  fqdn = "a.example"
  port = 80
}
resource "aws_secretsmanager_secret" "a" { name_prefix = "gossip" }
resource "aws_secretsmanager_secret" "named" { name = "token" }
resource "aws_kms_key" "a" { count = 2 }
resource "aws_kms_alias" "a" { target_key_id = aws_kms_key.a[0].id }
resource "aws_acm_certificate" "a" {
  domain_name       = "a.example"
  validation_method = "DNS"
}
resource "aws_cloudwatch_log_group" "a" {}
resource "aws_cloudwatch_metric_alarm" "a" {
  alarm_name          = "balancer"
  namespace           = "AWS/NetworkELB"
  metric_name         = "HealthyHostCount"
  statistic           = "Minimum"
  comparison_operator = "LessThanThreshold"
  evaluation_periods  = 1
  period              = 60
  dimensions          = { LoadBalancer = aws_lb.a.arn_suffix }
}
resource "aws_cloudwatch_event_rule" "a" { schedule_expression = "rate(1 day)" }
resource "aws_sns_topic" "a" {}
resource "aws_sqs_queue" "a" {}
resource "aws_sns_topic_subscription" "a" {
  topic_arn = aws_sns_topic.a.arn
  protocol  = "sqs"
  endpoint  = aws_sqs_queue.a.arn
}
resource "aws_dynamodb_table" "a" {
  name             = "locks"
  hash_key         = "a"
  billing_mode     = "PAY_PER_REQUEST"
  stream_enabled   = true
  stream_view_type = "KEYS_ONLY"
  attribute {
    name = "a"
    type = "S"
  }
}
resource "aws_efs_file_system" "a" {}
resource "aws_efs_access_point" "a" { file_system_id = aws_efs_file_system.a.id }
resource "aws_efs_mount_target" "a" {
  file_system_id = aws_efs_file_system.a.id
  subnet_id      = aws_subnet.a[1].id
}
resource "aws_ecr_repository" "a" { name = "web" }
resource "aws_lambda_function" "a" {
  function_name = "drain"
  role          = aws_iam_role.other.arn
  package_type  = "Image"
  image_uri     = "${aws_ecr_repository.a.repository_url}:1"
}
resource "aws_elasticache_cluster" "a" {
  cluster_id      = "sessions"
  engine          = "redis"
  node_type       = "cache.t3.micro"
  num_cache_nodes = 1
}
resource "aws_glue_catalog_database" "a" { name = "logs" }
resource "aws_athena_workgroup" "a" { name = "logs" }
# One of moto's other services.
resource "aws_appconfig_application" "a" { name = "operators" }

locals {
  trust = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "sts:AssumeRole", Principal = { Service = ["ec2.amazonaws.com", "lambda.amazonaws.com"] } }]
  })
  arns = concat(data.terraform_remote_state.lower.outputs.arns, [
    data.aws_kms_alias.of_aws.target_key_arn, var.partner_key, aws_dynamodb_table.a.stream_arn,
    aws_vpc.a.arn, aws_subnet.a[0].arn, aws_network_interface.a.arn, aws_ebs_volume.a.arn, aws_lb.a.arn,
    aws_lb_target_group.a.arn, aws_lb_listener.a.arn, aws_iam_user.a.arn, aws_iam_role.other.arn, aws_s3_bucket.a.arn,
    aws_ssm_parameter.a.arn, aws_route53_zone.a.arn, aws_route53_health_check.a.arn, aws_secretsmanager_secret.a.arn,
    aws_secretsmanager_secret.named.arn, aws_kms_key.a[0].arn, aws_kms_alias.a.arn, aws_acm_certificate.a.arn,
    aws_cloudwatch_log_group.a.arn, aws_cloudwatch_metric_alarm.a.arn, aws_cloudwatch_event_rule.a.arn,
    aws_sns_topic.a.arn, aws_sqs_queue.a.arn, aws_sns_topic_subscription.a.arn, aws_dynamodb_table.a.arn,
    aws_efs_file_system.a.arn, aws_efs_access_point.a.arn, aws_ecr_repository.a.arn, aws_lambda_function.a.arn,
    aws_elasticache_cluster.a.arn, aws_glue_catalog_database.a.arn, aws_athena_workgroup.a.arn,
    aws_appconfig_application.a.arn,
  ])
  others = concat(aws_route53_zone.a.name_servers, [
    aws_iam_user.a.unique_id, aws_iam_role.other.unique_id, aws_iam_access_key.a.id, aws_vpc_endpoint.a.id,
    aws_vpc.a.default_security_group_id, aws_lb.a.dns_name, aws_efs_file_system.a.dns_name, aws_sqs_queue.a.url,
    aws_eip.a.public_dns,
  ])
  ipv4 = formatlist("%s/32", [aws_eip.a.public_ip, aws_network_interface.a.private_ip, aws_efs_mount_target.a.ip_address])
  ipv6 = [aws_vpc.a.ipv6_cidr_block, aws_subnet.a[1].ipv6_cidr_block]
}

resource "aws_iam_role" "host" { assume_role_policy = local.trust }
resource "aws_iam_role_policy" "host" {
  role = aws_iam_role.host.name
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [
      { Effect = "Allow", Action = "tag:GetResources", Resource = concat(local.arns, [aws_autoscaling_group.a.arn]) },
      { Effect = "Allow", Action = "sts:TagSession", Resource = "*", Condition = { StringEquals = { "aws:userid" = local.others } } },
      { Effect = "Allow", Action = "sqs:SendMessage", Resource = "*", Condition = { IpAddress = { "aws:SourceIp" = concat(local.ipv4, local.ipv6) } } },
    ]
  })
}
resource "aws_iam_instance_profile" "host" { role = aws_iam_role_policy.host.role }
resource "aws_security_group" "host" {
  ingress {
    protocol         = "tcp"
    from_port        = 4646
    to_port          = 4646
    cidr_blocks      = local.ipv4
    ipv6_cidr_blocks = local.ipv6
  }
  egress {
    protocol        = "tcp"
    from_port       = 443
    to_port         = 443
    prefix_list_ids = [aws_ec2_managed_prefix_list.a.id]
  }
}
resource "aws_instance" "server" {
  ami                    = var.ami
  instance_type          = "t3.micro"
  iam_instance_profile   = aws_iam_instance_profile.host.name
  vpc_security_group_ids = [aws_security_group.host.id]
}
