# An auto scaling group whose hosts may look for each other.

variable "name" {
  type = string
}

variable "ami_id" {
  type = string
}

variable "size" {
  type = number
}

variable "ssh_key_name" {
  type = string
}

variable "security_group_id" {
  type = string
}

variable "user_data" {
  type = string
}

variable "warmup" {
  type    = number
  default = null
}

variable "tags" {
  type    = map(string)
  default = {}
}

data "aws_subnets" "default" {
  filter {
    name   = "default-for-az"
    values = ["true"]
  }
}

data "aws_iam_policy_document" "instances" {
  statement {
    actions = ["sts:AssumeRole"]

    principals {
      type        = "Service"
      identifiers = ["ec2.amazonaws.com"]
    }
  }
}

data "aws_iam_policy_document" "auto_join" {
  statement {
    actions   = ["ec2:DescribeInstances", "ec2:DescribeTags", "autoscaling:DescribeAutoScalingGroups"]
    resources = ["*"]
  }
}

resource "aws_iam_role" "hosts" {
  name               = var.name
  assume_role_policy = data.aws_iam_policy_document.instances.json
}

resource "aws_iam_role_policy" "auto_join" {
  name   = "auto-join"
  role   = aws_iam_role.hosts.id
  policy = data.aws_iam_policy_document.auto_join.json
}

resource "aws_iam_instance_profile" "hosts" {
  name = var.name
  role = aws_iam_role.hosts.name
}

resource "aws_launch_template" "hosts" {
  name_prefix            = "${var.name}-"
  image_id               = var.ami_id
  instance_type          = "t3.micro"
  key_name               = var.ssh_key_name
  vpc_security_group_ids = [var.security_group_id]
  user_data              = base64encode(var.user_data)

  iam_instance_profile {
    name = aws_iam_instance_profile.hosts.name
  }

  metadata_options {
    http_tokens = "required"
  }
}

resource "aws_autoscaling_group" "hosts" {
  name_prefix         = "${var.name}-"
  min_size            = var.size
  max_size            = var.size
  vpc_zone_identifier = data.aws_subnets.default.ids

  launch_template {
    id      = aws_launch_template.hosts.id
    version = aws_launch_template.hosts.latest_version
  }

  dynamic "instance_refresh" {
    for_each = var.warmup == null ? [] : [var.warmup]

    content {
      strategy = "Rolling"

      preferences {
        min_healthy_percentage = 100
        max_healthy_percentage = 110
        instance_warmup        = instance_refresh.value
      }
    }
  }

  dynamic "tag" {
    for_each = merge({ Name = var.name }, var.tags)

    content {
      key                 = tag.key
      value               = tag.value
      propagate_at_launch = true
    }
  }
}

output "asg_name" {
  value = aws_autoscaling_group.hosts.name
}
