# One resource of most types that have a listing, as far as moto can create them.

variable "ami" {}

locals {
  policy = jsonencode({ Version = "2012-10-17", Statement = [{ Effect = "Allow", Action = "s3:GetObject", Resource = "*" }] })
}

resource "aws_vpc" "a" { cidr_block = "10.1.0.0/16" }
resource "aws_subnet" "a" {
  count             = 2
  vpc_id            = aws_vpc.a.id
  cidr_block        = "10.1.${count.index}.0/24"
  availability_zone = ["us-east-1a", "us-east-1b"][count.index]
}
resource "aws_vpc_dhcp_options" "a" { domain_name = "a" }
resource "aws_internet_gateway" "a" { vpc_id = aws_vpc.a.id }
resource "aws_route_table" "a" { vpc_id = aws_vpc.a.id }
resource "aws_network_acl" "a" { vpc_id = aws_vpc.a.id }
resource "aws_security_group" "a" { vpc_id = aws_vpc.a.id }
resource "aws_network_interface" "a" { subnet_id = aws_subnet.a[0].id }
resource "aws_eip" "a" {}
resource "aws_key_pair" "a" {
  key_name   = "a"
  public_key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIDUFZ2TjiIdWFWfgcg2cl4lyFpJuXzUE8PkcN0CI/+eD"
}
resource "aws_instance" "a" {
  ami           = var.ami
  instance_type = "t3.micro"
}
resource "aws_ebs_volume" "a" {
  availability_zone = "us-east-1a"
  size              = 1
}
resource "aws_ebs_snapshot" "a" { volume_id = aws_ebs_volume.a.id }
resource "aws_launch_template" "a" {
  image_id      = var.ami
  instance_type = "t3.micro"
}
resource "aws_autoscaling_group" "a" {
  min_size           = 0
  max_size           = 0
  availability_zones = ["us-east-1a"]
  launch_template { id = aws_launch_template.a.id }
}
resource "aws_autoscaling_lifecycle_hook" "a" {
  name                   = "a"
  autoscaling_group_name = aws_autoscaling_group.a.name
  lifecycle_transition   = "autoscaling:EC2_INSTANCE_TERMINATING"
}
resource "aws_lb_target_group" "a" {
  port     = 80
  protocol = "HTTP"
  vpc_id   = aws_vpc.a.id
}

resource "aws_iam_role" "a" { assume_role_policy = local.policy }
resource "aws_iam_policy" "a" { policy = local.policy }
resource "aws_iam_instance_profile" "a" { role = aws_iam_role.a.name }
resource "aws_iam_user" "a" { name = "a" }
resource "aws_iam_group" "a" { name = "a" }
resource "aws_iam_role_policy" "a" {
  role   = aws_iam_role.a.name
  policy = local.policy
}
resource "aws_iam_user_policy" "a" {
  user   = aws_iam_user.a.name
  policy = local.policy
}
resource "aws_iam_role_policy_attachment" "a" {
  role       = aws_iam_role.a.name
  policy_arn = aws_iam_policy.a.arn
}
resource "aws_kms_key" "a" {}
resource "aws_kms_alias" "a" { target_key_id = aws_kms_key.a.id }

# The test creates the bucket: the provider would ask for its tags at a host name that moto does not have.
resource "aws_s3_bucket_public_access_block" "a" { bucket = "listed" }
resource "aws_s3_object" "a" {
  bucket = "listed"
  key    = "a/b"
}
resource "aws_route53_zone" "a" { name = "a.example" }
resource "aws_route53_record" "a" {
  zone_id = aws_route53_zone.a.zone_id
  name    = "*.b"
  type    = "A"
  ttl     = 60
  records = ["192.0.2.1"]
}
resource "aws_sqs_queue" "a" {}
resource "aws_sns_topic" "a" {}
resource "aws_sns_topic_subscription" "a" {
  topic_arn = aws_sns_topic.a.arn
  protocol  = "sqs"
  endpoint  = aws_sqs_queue.a.arn
}
resource "aws_ssm_parameter" "a" {
  name  = "/a/b"
  type  = "String"
  value = "a"
}
resource "aws_secretsmanager_secret" "a" {}
resource "aws_cloudwatch_log_group" "a" {}
resource "aws_cloudwatch_event_rule" "a" { schedule_expression = "rate(1 day)" }
resource "aws_ecr_repository" "a" { name = "aa" }
resource "aws_ecs_cluster" "a" { name = "a" }
resource "aws_db_subnet_group" "a" { subnet_ids = aws_subnet.a[*].id }
resource "aws_dynamodb_table" "a" {
  name         = "aaa"
  hash_key     = "a"
  billing_mode = "PAY_PER_REQUEST"
  attribute {
    name = "a"
    type = "S"
  }
}
