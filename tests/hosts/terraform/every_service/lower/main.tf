resource "random_pet" "a" {}
resource "aws_route53_zone" "a" { name = "lower.example" }
resource "aws_sqs_queue" "a" { name = "jobs-${random_pet.a.id}" }

output "arns" { value = [aws_route53_zone.a.arn, aws_sqs_queue.a.arn] }
