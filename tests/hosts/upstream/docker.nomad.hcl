# A web server in a container, whose port is published on its host. The test makes the image on the host.

job "docker" {
  group "web" {
    network {
      port "http" {
        to = 8080
      }
    }

    service {
      name = "${JOB}"
      port = "http"

      check {
        type     = "http"
        path     = "/busybox"
        interval = "2s"
        timeout  = "1s"
      }
    }

    task "serve" {
      driver = "docker"

      config {
        image   = "busybox:local"
        command = "/busybox"
        args    = ["httpd", "-f", "-p", "8080"]
        ports   = ["http"]
      }

      resources {
        cpu    = 50
        memory = 32
      }
    }
  }
}
