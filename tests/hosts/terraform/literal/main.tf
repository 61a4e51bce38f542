# A cluster whose sizes, bootstrap_expect and zone id are all literals.

variable "ami_id" {}

locals {
  clients = { size = 4 }
}

resource "aws_security_group" "agents" {
  name_prefix = "literal-"

  ingress {
    from_port   = 0
    to_port     = 0
    protocol    = "-1"
    cidr_blocks = ["0.0.0.0/0"]
  }

  egress {
    from_port   = 0
    to_port     = 0
    protocol    = "-1"
    cidr_blocks = ["0.0.0.0/0"]
  }
}

resource "aws_instance" "server" {
  count                  = 3
  ami                    = var.ami_id
  instance_type          = "t3.micro"
  vpc_security_group_ids = [aws_security_group.agents.id]
  user_data              = templatefile("${path.module}/nomad.sh", { role = "server { \n enabled = true \n bootstrap_expect = 3 \n }" })
}

resource "aws_route53_record" "server" {
  count   = 3
  zone_id = "Z0PRODUCTION"
  name    = "nomad-${count.index}.corp.example"
  type    = "A"
  ttl     = 10
  records = [aws_instance.server[count.index].private_ip]
}

resource "aws_launch_template" "client" {
  image_id               = var.ami_id
  instance_type          = "t3.micro"
  vpc_security_group_ids = [aws_security_group.agents.id]
  # The clients find a server only by its name in that zone.
  user_data = base64encode(templatefile("${path.module}/nomad.sh", {
    role = "client { \n enabled = true \n servers = ${jsonencode(aws_route53_record.server[*].fqdn)} \n }"
  }))
}

resource "aws_autoscaling_group" "client" {
  min_size           = 2
  max_size           = 6
  desired_capacity   = local.clients.size
  availability_zones = ["us-east-1a"]

  launch_template {
    id      = aws_launch_template.client.id
    version = aws_launch_template.client.latest_version
  }
}
