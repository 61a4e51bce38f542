# It starts only once Vault has let it read its secret.
job "shop" {
  group "shop" {
    count = 2
    update {
      min_healthy_time = "1s"
    }
    migrate {
      min_healthy_time = "1s"
    }
    task "shop" {
      driver = "raw_exec"
      vault {}
      config {
        command = "/bin/sh"
        args    = ["-c", "test $WORD = pineapple && exec sleep infinity"]
      }
      template {
        data        = "WORD={{ with secret \"secret/data/default/shop/config\" }}{{ .Data.data.word }}{{ end }}"
        destination = "secrets/env"
        env         = true
      }
      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}
