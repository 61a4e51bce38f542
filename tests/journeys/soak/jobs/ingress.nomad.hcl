# On every client, behind the load balancer if there is one.
job "ingress" {
  type = "system"
  group "ingress" {
    network {
      port "http" {
        static = 8080
      }
    }
    service {
      name     = "ingress"
      port     = "http"
      provider = "nomad"
      check {
        type     = "http"
        path     = "/"
        interval = "2s"
        timeout  = "5s"
      }
    }
    task "server" {
      driver = "raw_exec"
      config {
        command = "/usr/bin/python3"
        args    = ["-m", "http.server", "--directory", "local", "8080"]
      }
      resources {
        cpu    = 100
        memory = 48
      }
    }
  }
}
