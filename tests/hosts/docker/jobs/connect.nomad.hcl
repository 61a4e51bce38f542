# Two native Connect services on different clients. Consul's own proxy speaks Connect for both.

job "connect" {
  constraint {
    distinct_hosts = true
  }

  group "back" {
    network {
      mode = "bridge"
      port "mtls" {}
    }

    service {
      name = "back"
      port = "mtls"
      task = "proxy"
      connect {
        native = true
      }
    }

    task "app" {
      driver       = "docker"
      kill_timeout = "1s"
      config {
        image = "tools:local"
        args  = ["sh", "-c", "echo through-the-mesh > /local/index.html; exec httpd -f -p 127.0.0.1:80 -h /local"]
      }
    }

    task "proxy" {
      driver       = "docker"
      kill_timeout = "1s"
      config {
        image   = "tools:local"
        volumes = ["/opt/consul/bin/consul:/consul:ro"]
        args    = ["/consul", "connect", "proxy", "-service=back", "-service-addr=127.0.0.1:80", "-listen=:${NOMAD_PORT_mtls}"]
      }
    }
  }

  group "front" {
    network {
      mode = "bridge"
    }

    service {
      name = "front"
      port = "9000"
      task = "proxy"
      connect {
        native = true
      }
    }

    task "caller" {
      driver       = "docker"
      kill_timeout = "1s"
      config {
        image = "tools:local"
        args  = ["sh", "-c", "while sleep 1; do timeout 30 wget -qO- 127.0.0.1:9000 || echo refused; done"]
      }
    }

    task "proxy" {
      driver       = "docker"
      kill_timeout = "1s"
      config {
        image   = "tools:local"
        volumes = ["/opt/consul/bin/consul:/consul:ro"]
        args    = ["/consul", "connect", "proxy", "-service=front", "-upstream=back:9000"]
      }
    }
  }
}
