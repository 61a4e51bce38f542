data_dir             = "/opt/consul"
bind_addr            = "{{ GetPrivateIP }}"
disable_update_check = true

ports {
  http = 18500
}

# encrypt = "..."
