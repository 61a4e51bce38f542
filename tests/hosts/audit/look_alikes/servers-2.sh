printf 'leave_on_interrupt = true\nserver { bootstrap_expect = 2 }\n' > /opt/nomad/config/sound.hcl
printf '[Service]\nKillMode=mixed\n' | drop_in nomad sound
restart nomad
private_firewall
