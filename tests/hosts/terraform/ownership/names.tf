# A name that is known only after the apply has to contain something that only this run has.

resource "random_id" "long" { byte_length = 2 }
resource "random_id" "short" { byte_length = 1 }
resource "aws_sqs_queue" "generated" {}

resource "aws_sqs_queue" "suffixed" { name = "q-${local.own}" }
resource "aws_sqs_queue" "refused_suffixed" { name = "q-${local.found}" }

resource "aws_sqs_queue" "of_run" { name = "q-nt-20270101-abcdef-${local.found}" }
resource "aws_sqs_queue" "refused_of_run" { name = "q-nt-20270101-${local.found}" }

resource "aws_sqs_queue" "random" { name = "q-${random_id.long.hex}" }
resource "aws_sqs_queue" "refused_random" { name = "q-${random_id.short.hex}" }

resource "aws_sqs_queue" "chosen" { name = local.maybe ? "a-${local.own}" : "b-${local.own}" }
resource "aws_sqs_queue" "refused_chosen" { name = local.maybe ? "a-${local.own}" : "b" }

resource "aws_sqs_queue" "lowered" { name = lower(local.own) }
resource "aws_sqs_queue" "refused_lowered" { name = substr(local.own, 0, 4) }

resource "aws_sqs_queue" "formatted" { name = format("q-%s", local.own) }
resource "aws_sqs_queue" "refused_formatted" { name = format("q-%.4s", local.own) }

resource "aws_sqs_queue" "joined" { name = join("-", ["q", local.own]) }
resource "aws_sqs_queue" "refused_joined" { name = join("-", ["q", local.found]) }

resource "aws_sqs_queue" "replaced" { name = replace(local.own, "-", "_") }
resource "aws_sqs_queue" "refused_replaced" { name = replace(local.own, "/[0-9a-f]/", "") }

resource "aws_sqs_queue" "derived" { name = "${aws_sqs_queue.generated.name}-dead" }
resource "aws_sqs_queue" "refused_derived" { name = "${aws_sqs_queue.refused_suffixed.name}-dead" }

resource "aws_sqs_queue" "fixed" { name = "free" }
resource "aws_sqs_queue" "refused_fixed" { name = "production" }

# A part of a queue is the run's own only if that queue is.
resource "aws_sqs_queue_policy" "own" {
  queue_url = aws_sqs_queue.fixed.url
  policy    = "{}"
}
resource "aws_sqs_queue_policy" "refused" {
  queue_url = aws_sqs_queue.refused_fixed.url
  policy    = "{}"
}

# A known name is unique only with the run's id, and a choice only if each option is.
resource "aws_sqs_queue" "with_run" { name = "q-nt-20270101-abcdef" }
resource "aws_sqs_queue" "after_known" { name = "${aws_sqs_queue.with_run.arn}-dead" }
resource "aws_sqs_queue" "refused_after_known" { name = "${aws_sqs_queue.fixed.arn}-dead" }
resource "aws_sqs_queue" "with_choice" { name = "q-${local.maybe ? local.own : random_id.long.hex}" }
resource "aws_sqs_queue" "refused_with_choice" { name = "q-${local.maybe ? local.own : "shared"}" }
