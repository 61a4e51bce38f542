# Values that are known only after the apply.

resource "random_integer" "slot" {
  min = 1
  max = 3
}
resource "aws_subnet" "own" {
  vpc_id               = aws_vpc.own.id
  cidr_block           = "10.1.0.0/24"
  availability_zone_id = "use1-az6"
}
resource "aws_iam_role" "generated" {
  name_prefix        = "test-"
  assume_role_policy = "{}"
}
data "aws_caller_identity" "later" { depends_on = [aws_vpc.own] }

# Names
resource "aws_sqs_queue" "refused_zone" { name = "drain-${aws_subnet.own.availability_zone}" }
resource "aws_sqs_queue" "refused_named_id" { name = "drain-${aws_iam_role.free.id}" }
resource "aws_sqs_queue" "refused_slot" { name = "drain-${random_integer.slot.result}" }
resource "aws_sqs_queue" "refused_cut" { name = substr("drain-${aws_vpc.own.id}", 0, 8) }
resource "aws_sqs_queue" "refused_branch" { name = aws_vpc.own.owner_id == "1" ? aws_vpc.own.id : "prod-drain" }
resource "aws_sqs_queue" "refused_only_condition" { name = aws_vpc.own.id == "" ? "a" : "prod-drain" }
resource "aws_sqs_queue" "refused_default" { name = "drain-${aws_default_vpc.refused.id}" }
resource "aws_sqs_queue" "with_id" { name = lower(format("drain-%s", aws_vpc.own.id)) }
resource "aws_sqs_queue" "with_generated_name" { name = join("-", [aws_iam_role.generated.name, "drain"]) }
resource "aws_sqs_queue" "with_run" {
  name = "${var.nomad_testkit_run}-${data.aws_caller_identity.later.account_id}"
}

# Parents
resource "aws_iam_role_policy" "refused_variable" {
  count  = 2
  role   = compact(concat([aws_iam_role.generated.name], var.shared_roles))[count.index]
  policy = "{}"
}
resource "aws_iam_role_policy" "refused_literal" {
  role   = coalesce(aws_iam_role.generated.name, "prod-hosts")
  policy = "{}"
}
resource "aws_iam_role_policy" "refused_changed" {
  role   = replace(aws_iam_role.generated.name, "/.*/", "prod-hosts")
  policy = "{}"
}
resource "aws_iam_role_policy" "refused_loop" {
  role   = one([for role in [aws_iam_role.generated.name, "prod-hosts"] : role if length(role) < 11])
  policy = "{}"
}
resource "aws_iam_role_policy" "own_without_others" {
  role   = compact(concat([aws_iam_role.generated.name], var.no_roles))[0]
  policy = "{}"
}
resource "aws_iam_role_policy" "own_by_condition" {
  role   = var.name == "prod" ? try(one(aws_iam_role.generated[*].name), "") : var.shared_roles[0]
  policy = "{}"
}
resource "aws_ec2_tag" "refused_other_attribute" {
  resource_id = aws_instance.refused.subnet_id
  key         = "a"
  value       = "b"
}
resource "aws_route53_zone" "refused_dynamic" {
  name = "internal"
  dynamic "vpc" {
    for_each = [aws_vpc.own, aws_default_vpc.refused]
    content { vpc_id = vpc.value.id }
  }
}
resource "aws_route53_zone" "own_dynamic" {
  name = "internal"
  dynamic "vpc" {
    for_each = { a = aws_vpc.own.id }
    iterator = one
    content { vpc_id = one.value }
  }
}
module "each" {
  source   = "./rule"
  for_each = toset(["a"])
  groups   = { (each.key) = aws_security_group.own.id }
}

# Peerings and fleets
resource "aws_vpc_peering_connection" "refused" {
  vpc_id      = "vpc-0123456789abcdef0"
  peer_vpc_id = aws_default_vpc.refused.id
}
resource "aws_vpc_peering_connection" "own" {
  vpc_id      = aws_vpc.own.id
  peer_vpc_id = "vpc-0123456789abcdef0"
}
resource "aws_ec2_fleet" "refused" {
  target_capacity_specification {
    default_target_capacity_type = "on-demand"
    total_target_capacity        = 1
  }
  launch_template_config {}
}
resource "aws_ec2_fleet" "own" {
  terminate_instances = true
  target_capacity_specification {
    default_target_capacity_type = "on-demand"
    total_target_capacity        = 1
  }
  launch_template_config {}
}
resource "aws_spot_fleet_request" "own" {
  iam_fleet_role                = aws_iam_role.free.arn
  target_capacity               = 1
  terminate_instances_on_delete = true
  target_group_arns             = [aws_lb_target_group.own.arn]
  launch_template_config {
    launch_template_specification { id = aws_launch_template.own.id }
  }
}
resource "aws_spot_fleet_request" "refused_staying" {
  iam_fleet_role  = aws_iam_role.free.arn
  target_capacity = 1
  launch_template_config {
    launch_template_specification { id = aws_launch_template.own.id }
  }
}
resource "aws_spot_fleet_request" "refused_joining" {
  iam_fleet_role                      = aws_iam_role.free.arn
  target_capacity                     = 1
  terminate_instances_with_expiration = true
  load_balancers                      = ["prod-ingress"]
  launch_template_config {
    launch_template_specification { id = aws_launch_template.own.id }
  }
}
