variable "prefix" { type = string }

resource "aws_sqs_queue" "this" {
  name_prefix = var.prefix
}

output "arn" { value = aws_sqs_queue.this.arn }
