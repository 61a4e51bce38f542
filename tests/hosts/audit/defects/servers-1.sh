printf 'leave_on_terminate = true\nserver { bootstrap_expect = 1 }\n' > /opt/nomad/config/zz.hcl
restart nomad
