# What would outlast the teardown.

resource "aws_launch_template" "own" {
  block_device_mappings {
    ebs { delete_on_termination = true }
  }
}
resource "aws_launch_template" "refused" {
  block_device_mappings {
    ebs { delete_on_termination = false }
  }
}

resource "aws_ec2_fleet" "own" {
  terminate_instances = true
  launch_template_config {
    launch_template_specification {
      launch_template_id = aws_launch_template.own.id
      version            = "1"
    }
  }
  target_capacity_specification {
    default_target_capacity_type = "spot"
    total_target_capacity        = 1
  }
}
resource "aws_ec2_fleet" "refused" {
  launch_template_config {
    launch_template_specification {
      launch_template_id = aws_launch_template.own.id
      version            = "1"
    }
  }
  target_capacity_specification {
    default_target_capacity_type = "spot"
    total_target_capacity        = 1
  }
}

resource "aws_spot_fleet_request" "own" {
  iam_fleet_role                      = "arn:aws:iam::123456789012:role/fleet"
  target_capacity                     = 1
  terminate_instances_with_expiration = true
  launch_specification {
    ami           = "ami-0123456789abcdef0"
    instance_type = "t3.micro"
  }
}
resource "aws_spot_fleet_request" "refused" {
  iam_fleet_role  = "arn:aws:iam::123456789012:role/fleet"
  target_capacity = 1
  launch_specification {
    ami           = "ami-0123456789abcdef0"
    instance_type = "t3.micro"
  }
}

resource "aws_db_instance" "own" {
  instance_class      = "db.t3.micro"
  skip_final_snapshot = true
}
resource "aws_db_instance" "refused" {
  instance_class      = "db.t3.micro"
  skip_final_snapshot = false
}

resource "aws_cloudwatch_log_group" "own" {}
resource "aws_cloudwatch_log_group" "refused" { skip_destroy = true }
