# Resources that have nothing to do with the cluster, and that moto alone cannot create, read or delete.
variable "ami" {}

provider "aws" {
  assume_role {
    role_arn = "arn:aws:iam::111122223333:role/deploy"
  }
}

resource "aws_instance" "server" {
  ami           = var.ami
  instance_type = "t3.micro"
}

resource "aws_glue_catalog_database" "logs" { name = "balancer_logs" }

resource "aws_glue_catalog_table" "logs" {
  name          = "requests"
  database_name = aws_glue_catalog_database.logs.name
}

resource "aws_athena_workgroup" "logs" { name = "logs" }

# The cloud cannot delete it.
resource "aws_athena_named_query" "errors" {
  name     = "errors"
  database = aws_glue_catalog_database.logs.name
  query    = "select 1"
}

resource "aws_elasticache_subnet_group" "cache" {
  name       = "cache"
  subnet_ids = ["subnet-0000000000000000a"]
}

resource "aws_elasticache_parameter_group" "cache" {
  name   = "cache"
  family = "valkey8"
  parameter {
    name  = "maxmemory-policy"
    value = "noeviction"
  }
}

resource "aws_elasticache_replication_group" "cache" {
  replication_group_id       = "cache"
  description                = "sessions"
  engine                     = "valkey"
  engine_version             = "8.2"
  node_type                  = "cache.t3.micro"
  num_node_groups            = 1
  replicas_per_node_group    = 1
  automatic_failover_enabled = true
  transit_encryption_enabled = true
  subnet_group_name          = aws_elasticache_subnet_group.cache.name
  parameter_group_name       = aws_elasticache_parameter_group.cache.name
}

resource "aws_elasticache_cluster" "single" {
  cluster_id      = "single"
  engine          = "redis"
  node_type       = "cache.t3.micro"
  num_cache_nodes = 1
}
