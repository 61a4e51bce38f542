variable "release" {
  type = string
}

job "canary" {
  group "app" {
    count = 2

    update {
      canary = 1
      # A test watches each task for so long; the default is 10 s.
      min_healthy_time = "1s"
    }

    service {
      # In a test, every job has a unique name.
      name        = "${JOB}"
      tags        = ["live"]
      canary_tags = ["trial"]
    }

    task "app" {
      driver = "raw_exec"

      config {
        command = "/bin/sleep"
        args    = ["infinity"]
      }

      env {
        RELEASE = var.release
      }

      resources {
        cpu    = 20
        memory = 16
      }
    }
  }
}
