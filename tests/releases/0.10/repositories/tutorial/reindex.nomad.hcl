job "reindex" {
  type = "batch"
  group "reindex" {
    task "reindex" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo indexed"]
      }
    }
  }
}
