drop tcp dport 4648
printf '[Service]\nExecStop=-/opt/consul/bin/consul leave\n' | drop_in consul
