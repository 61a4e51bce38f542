# User data adds the role, without which the agent exits.
data_dir             = "/var/lib/scheduler"
disable_update_check = true

consul {
  address = "127.0.0.1:18500"
}
