job "lifecycle" {
  type = "batch"

  group "steps" {
    task "prestart" {
      driver = "raw_exec"

      lifecycle {
        hook = "prestart"
      }

      config {
        command = "/bin/sh"
        args    = ["-c", "cd $NOMAD_ALLOC_DIR; echo prestart >>order"]
      }

      resources {
        cpu    = 20
        memory = 16
      }
    }

    # It runs at the same time as poststart, so it waits for that task to make the order certain.
    task "main" {
      driver = "raw_exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "cd $NOMAD_ALLOC_DIR; until grep -q poststart order; do sleep 0.1; done; echo main >>order"]
      }

      resources {
        cpu    = 20
        memory = 16
      }
    }

    task "poststart" {
      driver = "raw_exec"

      lifecycle {
        hook = "poststart"
      }

      config {
        command = "/bin/sh"
        args    = ["-c", "cd $NOMAD_ALLOC_DIR; echo poststart >>order"]
      }

      resources {
        cpu    = 20
        memory = 16
      }
    }

    task "poststop" {
      driver = "raw_exec"

      lifecycle {
        hook = "poststop"
      }

      config {
        command = "/bin/sh"
        args    = ["-c", "cd $NOMAD_ALLOC_DIR; echo poststop >>order"]
      }

      resources {
        cpu    = 20
        memory = 16
      }
    }
  }
}
