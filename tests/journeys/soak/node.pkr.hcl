# An image that has the agents, plus one file that nothing reads. The words in capitals are filled in.
source "amazon-ebs" "node" {
  region        = "us-east-1"
  source_ami    = "SOURCE"
  instance_type = "t3.small"
  ami_name      = "node-{{timestamp}}"
  ssh_username  = "admin"
}

build {
  sources = ["source.amazon-ebs.node"]
  provisioner "shell" {
    inline = ["cloud-init status --wait > /dev/null || true", "mkdir /tmp/nomad-testkit"]
  }
  provisioner "file" {
    source      = "${path.root}/upload/"
    destination = "/tmp/nomad-testkit"
  }
  provisioner "shell" {
    inline = ["COMMAND", "sudo python3 /tmp/nomad-testkit/seal_image.py"]
  }
}
