resource "aws_security_group_rule" "json" { cidr_blocks = ["192.0.0.0/2"] }
