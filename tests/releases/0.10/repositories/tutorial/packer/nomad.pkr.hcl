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
    filters     = { name = "debian-12-*" }
    most_recent = true
  }
}

build {
  sources = ["source.amazon-ebs.nomad"]
  provisioner "shell" {
    execute_command = "sudo sh -e {{ .Path }}"
    inline = [<<-EOT
      curl -fsSo /tmp/nomad.zip https://releases.hashicorp.com/nomad/${var.nomad_version}/nomad_${var.nomad_version}_linux_amd64.zip
      python3 -m zipfile -e /tmp/nomad.zip /usr/local/bin
      chmod 755 /usr/local/bin/nomad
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
      printf '#!/bin/sh\nnomad node drain -self -enable\n' > /usr/local/bin/drain
      chmod 755 /usr/local/bin/drain
      rm /tmp/nomad.zip /home/admin/.ssh/authorized_keys /root/.ssh/authorized_keys /etc/ssh/ssh_host_*
      truncate --size 0 /etc/machine-id
      EOT
    ]
  }
}
