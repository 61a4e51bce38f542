# Each new host has to pull its image.
job "container" {
  group "container" {
    count          = 2
    shutdown_delay = "3s"
    update {
      min_healthy_time = "1s"
    }
    migrate {
      min_healthy_time = "1s"
    }
    network {
      mode = "bridge"
      port "http" {
        to = 8080
      }
    }
    service {
      name = "container"
      port = "http"
      check {
        type     = "http"
        path     = "/hostname"
        interval = "2s"
        timeout  = "5s"
      }
    }
    task "server" {
      driver       = "docker"
      kill_timeout = "1s"
      config {
        image = "busybox:1"
        args  = ["httpd", "-f", "-h", "/etc", "-p", "8080"]
      }
      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}
