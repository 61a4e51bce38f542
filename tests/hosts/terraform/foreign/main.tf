# A cluster as a team has it that never heard of nomad_testkit: its own names, no key pair, no open port, ACLs, an AMI
# that only AWS has, and nothing of upstream's outputs.

terraform {
  required_providers {
    aws    = { source = "hashicorp/aws" }
    random = { source = "hashicorp/random" }
  }
}

provider "aws" {
  ignore_tags {
    keys = ["Owner"] # set by somebody else
  }
}

variable "team" { type = string }

variable "golden_image" {
  type    = string
  default = "ami-0123456789abcdef0"
}

data "aws_ami" "ubuntu" {
  owners      = ["099720109477"]
  most_recent = true
  name_regex  = "^ubuntu/images/"
}

data "aws_subnet" "first" {
  availability_zone = "us-east-1a"
}

resource "aws_security_group" "nomad" {
  ingress {
    description = "between the hosts"
    protocol    = "-1"
    from_port   = 0
    to_port     = 0
    self        = true
  }
  egress {
    protocol    = "-1"
    from_port   = 0
    to_port     = 0
    cidr_blocks = ["0.0.0.0/0"]
  }
}

resource "aws_iam_role" "nomad" {
  assume_role_policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "sts:AssumeRole", Principal = { Service = "ec2.amazonaws.com" } }]
  })
}

resource "aws_iam_role_policy_attachment" "join" {
  role       = aws_iam_role.nomad.name
  policy_arn = "arn:aws:iam::aws:policy/AmazonEC2ReadOnlyAccess"
}

resource "aws_iam_instance_profile" "nomad" {
  role = aws_iam_role_policy_attachment.join.role
}

resource "random_uuid" "management" {}

resource "aws_s3_bucket" "snapshots" { bucket_prefix = var.team }
resource "aws_secretsmanager_secret" "unused" { name_prefix = var.team }
resource "aws_cloudwatch_dashboard" "nomad" {
  dashboard_name = var.team
  dashboard_body = jsonencode({ widgets = [] })
}

locals {
  join = { retry_join = ["provider=aws tag_key=Team tag_value=${var.team}"], retry_interval = "2s" }
  agents = {
    server = { server = { enabled = true, bootstrap_expect = 1 } }
    client = { client = { enabled = true, server_join = local.join }, plugin = { raw_exec = { config = { enabled = true } } } }
  }
  user_data = { for role, settings in local.agents : role => <<-EOT
    #!/bin/bash -e
    echo '${jsonencode(merge(settings, { acl = { enabled = true } }))}' > /etc/scheduler.json
    printf '[Service]\nRestart=always\nExecStart=/usr/local/bin/nomad agent -data-dir /var/lib/nomad -config /etc/scheduler.json\n' \
      > /etc/systemd/system/scheduler.service
    systemctl start scheduler
    ${role == "server" ? "until echo ${random_uuid.management.result} | nomad acl bootstrap - > /dev/null; do sleep 1; done" : ""}
  EOT
  }
}

resource "aws_instance" "node" {
  count                  = 2
  ami                    = var.golden_image
  instance_type          = "t3.small"
  vpc_security_group_ids = [aws_security_group.nomad.id]
  iam_instance_profile   = aws_iam_instance_profile.nomad.name
  user_data              = local.user_data[count.index == 0 ? "server" : "client"]
  tags                   = count.index == 0 ? { Team = var.team } : {}
}

resource "aws_instance" "grafana" {
  ami           = data.aws_ami.ubuntu.id
  instance_type = "t3.micro"
}

resource "aws_launch_template" "gpu" {
  image_id               = data.aws_ami.ubuntu.id
  instance_type          = "t3.small"
  vpc_security_group_ids = [aws_security_group.nomad.id]
  user_data              = base64encode(local.user_data.client)
  tags                   = { Name = "gpu" }
  iam_instance_profile { name = aws_iam_instance_profile.nomad.name }
}

resource "aws_autoscaling_group" "gpu" {
  min_size            = 1
  max_size            = 1
  vpc_zone_identifier = [data.aws_subnet.first.id]
  launch_template { id = aws_launch_template.gpu.id }
}

output "root_token" {
  value     = random_uuid.management.result
  sensitive = true
}
