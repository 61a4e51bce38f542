# As a team has it: one name for production's AMI, which each build replaces, and no tags.

variable "ec2_endpoint" { default = "" }

source "amazon-ebs" "node" {
  region                  = "us-east-1"
  source_ami              = "SOURCE"
  instance_type           = "t3.micro"
  ami_name                = "nomad-prod"
  force_deregister        = true
  force_delete_snapshot   = true
  ssh_username            = "admin"
  custom_endpoint_ec2     = var.ec2_endpoint
  skip_region_validation  = true
  skip_metadata_api_check = true
}

build {
  sources = ["source.amazon-ebs.node"]
  provisioner "shell" {
    inline = ["cloud-init status --wait"]
  }
}
