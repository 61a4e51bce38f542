# A web server in bridge mode, with a dynamic and a static port, that serves the files of a host volume.

job "bridge" {
  datacenters = ["dc1"]

  group "web" {
    network {
      mode = "bridge"
      port "dynamic" { to = 8080 }
      port "static" {
        static = 8088
        to     = 8080
      }
    }

    volume "data" {
      type   = "host"
      source = "data"
    }

    restart {
      attempts = 20
      delay    = "1s"
    }

    service {
      name = "${JOB}"
      port = "dynamic"

      check {
        type     = "http"
        path     = "/${NOMAD_ALLOC_ID}"
        interval = "1s"
        timeout  = "30s"
      }
    }

    task "serve" {
      driver       = "docker"
      user         = "1000"
      kill_timeout = "1s"

      config {
        image = "tools:local"
        args  = ["sh", "-c", "echo served > /data/${NOMAD_ALLOC_ID}; exec httpd -f -p 8080 -h /data"]
      }

      volume_mount {
        volume      = "data"
        destination = "/data"
      }

      resources {
        cpu    = 50
        memory = 32
      }
    }
  }
}
