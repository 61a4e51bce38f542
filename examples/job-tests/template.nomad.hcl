variable "key" {
  type = string
}

job "template" {
  update {
    # A test watches each task for so long; the default is 10 s.
    min_healthy_time = "1s"
  }

  group "backend" {
    network {
      port "http" {}
    }

    service {
      # In a test, every job has a unique name.
      name = "${JOB}"
      port = "http"
    }

    task "backend" {
      driver = "raw_exec"

      config {
        command = "/bin/sleep"
        args    = ["infinity"]
      }

      resources {
        cpu    = 20
        memory = 16
      }
    }
  }

  group "proxy" {
    # With ACLs, this block gets the task a token to read keys.
    consul {}

    task "proxy" {
      driver = "raw_exec"

      config {
        command = "/bin/sleep"
        args    = ["infinity"]
      }

      # By default, `wait` and `splay` delay each change by several seconds.
      template {
        destination = "local/setting"
        change_mode = "restart"
        splay       = "0s"
        data        = "{{ key \"${var.key}\" }}"

        wait {
          min = "100ms"
          max = "1s"
        }
      }

      template {
        destination = "local/backends"
        change_mode = "noop"
        splay       = "0s"
        data        = <<-EOT
          {{ range service (env "NOMAD_JOB_NAME") }}
          {{ .Address }}:{{ .Port }}
          {{ end }}
        EOT

        wait {
          min = "100ms"
          max = "1s"
        }
      }

      resources {
        cpu    = 20
        memory = 16
      }
    }
  }
}
