# Three servers and two clients. A host with the AMI of the other role does not start its agent.
variable "num_servers" { default = 3 }
variable "num_clients" { default = 2 }

locals {
  join = { retry_join = ["provider=aws tag_key=Role tag_value=server"], retry_interval = "2s" }
  agents = {
    server = { server = { enabled = true, bootstrap_expect = var.num_servers, server_join = local.join } }
    client = { client = { enabled = true, server_join = local.join } }
  }
}

data "aws_ami" "nomad" {
  for_each    = local.agents
  most_recent = true
  owners      = ["self"]
  filter {
    name   = "name"
    values = ["nomad-${each.key}-*"]
  }
}

resource "aws_security_group" "nomad" {
  ingress {
    protocol  = "-1"
    from_port = 0
    to_port   = 0
    self      = true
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

resource "aws_launch_template" "nomad" {
  for_each               = local.agents
  update_default_version = true
  image_id               = data.aws_ami.nomad[each.key].id
  instance_type          = "t3.small"
  vpc_security_group_ids = [aws_security_group.nomad.id]
  iam_instance_profile { name = aws_iam_instance_profile.nomad.name }
  user_data = base64encode(<<-EOT
    #!/bin/sh -e
    grep -x ${each.key} /etc/nomad-role || { echo "this ${each.key} has the AMI of another role"; exit 1; }
    echo '${jsonencode(each.value)}' > /etc/nomad.d/role.json
    systemctl enable --now nomad
    EOT
  )
}

resource "aws_autoscaling_group" "servers" {
  min_size           = var.num_servers
  max_size           = var.num_servers + 1
  availability_zones = ["us-east-1a", "us-east-1b", "us-east-1c"]
  launch_template { id = aws_launch_template.nomad["server"].id }
  tag {
    key                 = "Role"
    value               = "server"
    propagate_at_launch = true
  }
}

resource "aws_autoscaling_group" "clients" {
  min_size           = var.num_clients
  max_size           = var.num_clients + 1
  availability_zones = ["us-east-1a", "us-east-1b", "us-east-1c"]
  launch_template { id = aws_launch_template.nomad["client"].id }
}
