# An application load balancer in front of the clients' port 8080.

data "aws_subnets" "default" {}

resource "aws_security_group" "balancer" {
  ingress {
    protocol    = "tcp"
    from_port   = 8080
    to_port     = 8080
    cidr_blocks = var.allowed_inbound_cidr_blocks
  }
}

resource "aws_lb" "ingress" {
  subnets         = data.aws_subnets.default.ids
  security_groups = [aws_security_group.balancer.id, aws_security_group.agents.id]
}

resource "aws_lb_target_group" "ingress" {
  protocol             = "HTTP"
  port                 = 8080
  vpc_id               = aws_security_group.agents.vpc_id
  deregistration_delay = 5

  health_check {
    interval          = 5
    timeout           = 4
    healthy_threshold = 2
  }
}

resource "aws_lb_listener" "ingress" {
  load_balancer_arn = aws_lb.ingress.arn
  protocol          = "HTTP"
  port              = 8080

  default_action {
    type             = "forward"
    target_group_arn = aws_lb_target_group.ingress.arn
  }
}

resource "aws_autoscaling_attachment" "ingress" {
  autoscaling_group_name = module.clients.asg_name
  lb_target_group_arn    = aws_lb_target_group.ingress.arn
}

output "ingress_url" {
  value = "http://${aws_lb.ingress.dns_name}:8080/"
}

output "ingress_targets" {
  value = aws_lb_target_group.ingress.arn
}
