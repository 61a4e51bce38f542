# Where a parent comes from: each pair has the run's own VPC, and one that may be another's.

resource "aws_internet_gateway" "direct" { vpc_id = local.own }
resource "aws_internet_gateway" "refused_direct" { vpc_id = var.production }

resource "aws_internet_gateway" "looked_up" { vpc_id = aws_vpc.counted[1].id }
resource "aws_internet_gateway" "refused_looked_up" { vpc_id = local.found }

resource "aws_internet_gateway" "chosen" { vpc_id = local.maybe ? local.own : aws_vpc.keyed["a"].id }
resource "aws_internet_gateway" "refused_chosen" { vpc_id = local.maybe ? local.own : var.production }

resource "aws_internet_gateway" "indexed" { vpc_id = [local.own, aws_vpc.counted[0].id][local.index] }
resource "aws_internet_gateway" "refused_indexed" { vpc_id = [local.own, var.production][local.index] }

resource "aws_internet_gateway" "keyed" { vpc_id = aws_vpc.keyed[local.key].id }
resource "aws_internet_gateway" "refused_keyed" { vpc_id = { a = local.own, b = var.production }[local.key] }

resource "aws_internet_gateway" "element" { vpc_id = element(local.all_own, 1) }
resource "aws_internet_gateway" "refused_element" { vpc_id = element(local.mixed, 1) }

resource "aws_internet_gateway" "collected" { vpc_id = concat(local.all_own, [local.own])[1] }
resource "aws_internet_gateway" "refused_collected" { vpc_id = concat(local.all_own, [var.production])[1] }

resource "aws_internet_gateway" "sliced" { vpc_id = slice(local.all_own, 0, 1)[0] }
resource "aws_internet_gateway" "refused_sliced" { vpc_id = slice(local.mixed, local.index, 2)[0] }

resource "aws_internet_gateway" "flattened" { vpc_id = flatten([[local.all_own]])[0] }
resource "aws_internet_gateway" "refused_flattened" { vpc_id = flatten([[local.mixed]])[local.index] }

resource "aws_internet_gateway" "zipped" { vpc_id = zipmap(["a"], local.all_own)["a"] }
resource "aws_internet_gateway" "refused_zipped" { vpc_id = zipmap(["a", "b"], local.mixed)["b"] }

resource "aws_internet_gateway" "coalesced" { vpc_id = coalesce(local.own, aws_vpc.counted[0].id) }
resource "aws_internet_gateway" "refused_coalesced" { vpc_id = coalesce(local.found, local.own) }

resource "aws_internet_gateway" "with_default" { vpc_id = lookup({ (local.key) = local.own }, "a", local.own) }
resource "aws_internet_gateway" "refused_with_default" { vpc_id = lookup({ (local.key) = local.own }, "a", var.production) }

resource "aws_internet_gateway" "missing_key" { vpc_id = lookup({ a = var.production }, "b", local.own) }
resource "aws_internet_gateway" "refused_missing_key" { vpc_id = lookup({ a = local.own }, "b", local.found) }

resource "aws_internet_gateway" "tried" { vpc_id = try(aws_vpc.counted[2].id, local.own) }
resource "aws_internet_gateway" "refused_tried" { vpc_id = try(local.all_own[1], var.production) }

resource "aws_internet_gateway" "looped" { vpc_id = [for id in local.all_own : id][0] }
resource "aws_internet_gateway" "refused_looped" { vpc_id = [for id in local.mixed : id][1] }

resource "aws_internet_gateway" "filtered" { vpc_id = [for id in [local.own] : id if local.maybe][0] }
resource "aws_internet_gateway" "refused_filtered" { vpc_id = [for id in [local.own, var.production] : id if length(id) > local.index][0] }

resource "aws_internet_gateway" "expanded" { vpc_id = coalesce(local.all_own...) }
resource "aws_internet_gateway" "refused_expanded" { vpc_id = coalesce(local.mixed...) }

resource "aws_internet_gateway" "passed_on" { vpc_id = terraform_data.own.output }
resource "aws_internet_gateway" "refused_passed_on" { vpc_id = terraform_data.production.output }

resource "aws_internet_gateway" "output" { vpc_id = module.network.own }
resource "aws_internet_gateway" "refused_output" { vpc_id = module.network.given }

resource "aws_internet_gateway" "counted_output" { vpc_id = module.networks[1].own }
resource "aws_internet_gateway" "refused_counted_output" { vpc_id = module.networks[1].given }

# Neither a computed text nor another attribute of the run's VPC has to name that VPC.
resource "aws_internet_gateway" "refused_computed" { vpc_id = substr(local.own, 0, 12) }
resource "aws_internet_gateway" "refused_attribute" { vpc_id = aws_vpc.own.owner_id }

resource "aws_internet_gateway" "each" {
  for_each = aws_vpc.keyed
  vpc_id   = each.value.id
}
resource "aws_internet_gateway" "refused_each" {
  for_each = { a = local.own, b = local.found }
  vpc_id   = each.value
}

resource "aws_route53_zone" "dynamic" {
  name = "example.com"
  dynamic "vpc" {
    for_each = aws_vpc.keyed
    content { vpc_id = vpc.value.id }
  }
}
resource "aws_route53_zone" "refused_dynamic" {
  name = "example.org"
  dynamic "vpc" {
    for_each = [local.own, local.found]
    content { vpc_id = vpc.value }
  }
}

# A connection is new as soon as one of its sides is.
resource "aws_vpc_peering_connection" "one_side" {
  vpc_id      = local.own
  peer_vpc_id = var.production
}
resource "aws_vpc_peering_connection" "refused" {
  vpc_id      = local.found
  peer_vpc_id = var.production
}

resource "aws_default_security_group" "own" { vpc_id = local.own }
resource "aws_default_security_group" "refused" {}
resource "aws_default_vpc" "refused" {}
resource "aws_ebs_encryption_by_default" "refused" {}

resource "terraform_data" "own" { input = local.own }
resource "terraform_data" "production" { input = var.production }

module "network" {
  source = "./network"
  given  = local.found
}
module "networks" {
  source = "./network"
  count  = 2
  given  = local.found
}
module "gateway" {
  source = "./gateway"
  vpc    = local.own
}
module "refused" {
  source = "./gateway"
  vpc    = local.found
}
# A null becomes the variable's default, which is another's VPC.
module "refused_default" {
  source = "./gateway"
  vpc    = local.maybe ? local.own : null
}

# A name that the plan knows is followed through the resource that has it.
resource "aws_iam_role" "own" {
  name               = "free"
  assume_role_policy = "{}"
}
resource "aws_iam_role_policy_attachment" "own" {
  role       = local.maybe ? aws_iam_role.own.name : aws_iam_role.own.id
  policy_arn = "arn:aws:iam::aws:policy/ReadOnlyAccess"
}
resource "aws_iam_role_policy_attachment" "refused" {
  role       = local.maybe ? aws_iam_role.own.name : "production"
  policy_arn = "arn:aws:iam::aws:policy/ReadOnlyAccess"
}

# The items of what a provider computes, and of what nothing is known of.
resource "aws_internet_gateway" "refused_item" { vpc_id = element(data.aws_vpc.found.cidr_block_associations, 0).state }
resource "aws_internet_gateway" "refused_split" { vpc_id = element(split(",", local.found), 0) }
resource "aws_internet_gateway" "splat" { vpc_id = element(local.own_records[*].id, 1) }
resource "aws_internet_gateway" "refused_splat" { vpc_id = element(local.records[*].id, 1) }
locals {
  own_records = local.maybe ? [{ id = local.own }] : [{ id = local.own }, { id = local.own }]
  records     = local.maybe ? [{ id = local.own }] : [{ id = local.own }, { id = var.production }]
}

module "refused_unset" { source = "./gateway" }
module "refused_optional" {
  source   = "./optional"
  networks = local.maybe ? [{ vpc = local.own }] : [{ vpc = null }]
}
