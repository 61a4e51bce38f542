variable "ami" {}
variable "subnets" {}
variable "kind" {}
variable "disk" {}
variable "least" {}
variable "most" {}

resource "aws_launch_template" "this" {
  image_id      = var.ami
  instance_type = var.kind
  block_device_mappings {
    device_name = "/dev/xvda"
    ebs {
      volume_size = var.disk
    }
  }
}

resource "aws_autoscaling_group" "this" {
  min_size            = var.least
  max_size            = var.most
  vpc_zone_identifier = var.subnets
  launch_template {
    id = aws_launch_template.this.id
  }
}
