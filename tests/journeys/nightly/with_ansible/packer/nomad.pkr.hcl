variable "nomad_version" {
  default = "1.11.3"
}

source "amazon-ebs" "nomad" {
  region        = "us-east-1"
  instance_type = "t3.small"
  ami_name      = "nomad-{{timestamp}}"
  ssh_username  = "admin"
  source_ami_filter {
    owners      = ["136693071363"]
    filters     = { name = "debian-12-amd64-*" }
    most_recent = true
  }
}

build {
  sources = ["source.amazon-ebs.nomad"]
  provisioner "ansible" {
    playbook_file   = "${path.root}/nomad.yml"
    extra_arguments = ["--extra-vars", "nomad_version=${var.nomad_version}"]
  }
}
