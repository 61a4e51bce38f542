# An AMI for each role. /etc/nomad-role tells them apart.
variable "nomad_version" {
  default = "1.11.3"
}

source "amazon-ebs" "nomad" {
  region        = "us-east-1"
  instance_type = "t3.small"
  ssh_username  = "admin"
  source_ami_filter {
    owners      = ["136693071363"]
    filters     = { name = "debian-12-amd64-*" }
    most_recent = true
  }
}

build {
  source "amazon-ebs.nomad" {
    name     = "server"
    ami_name = "nomad-server-{{timestamp}}"
  }
  source "amazon-ebs.nomad" {
    name     = "client"
    ami_name = "nomad-client-{{timestamp}}"
  }
  provisioner "shell" {
    execute_command = "sudo sh -e {{ .Path }}"
    inline = [<<-EOT
      curl -fsSo /tmp/nomad.zip https://releases.hashicorp.com/nomad/${var.nomad_version}/nomad_${var.nomad_version}_linux_amd64.zip
      python3 -m zipfile -e /tmp/nomad.zip /usr/local/bin
      chmod 755 /usr/local/bin/nomad
      echo ${source.name} > /etc/nomad-role
      mkdir /etc/nomad.d
      echo 'data_dir = "/var/lib/nomad"' > /etc/nomad.d/nomad.hcl
      cat > /etc/systemd/system/nomad.service <<UNIT
      [Service]
      ExecStart=/usr/local/bin/nomad agent -config /etc/nomad.d
      Restart=on-failure
      KillMode=process
      [Install]
      WantedBy=multi-user.target
      UNIT
      rm /tmp/nomad.zip /home/admin/.ssh/authorized_keys /root/.ssh/authorized_keys /etc/ssh/ssh_host_*
      truncate --size 0 /etc/machine-id
      EOT
    ]
  }
}
