variable "environment" { default = "production" }

module "queue" {
  source = "git::file:///srv/queue"
  prefix = "${var.environment}-"
}

resource "aws_kms_key" "artifacts" {}

resource "aws_s3_bucket" "artifacts" {
  bucket_prefix = "${var.environment}-artifacts-"
}

resource "aws_cloudwatch_log_group" "tasks" {
  name_prefix = "tasks-"
}

resource "aws_iam_role_policy" "tasks" {
  role = aws_iam_role.nomad.name
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [
      { Effect = "Allow", Action = "sqs:ReceiveMessage", Resource = module.queue.arn },
      { Effect = "Allow", Action = "s3:GetObject", Resource = "${aws_s3_bucket.artifacts.arn}/*" },
      { Effect = "Allow", Action = "kms:Decrypt", Resource = aws_kms_key.artifacts.arn },
    ]
  })
}

output "bucket" { value = aws_s3_bucket.artifacts.bucket }
