# Consul's Raft state in a little memory.
systemctl stop consul
cp -a /opt/consul/data /opt/consul/copy
mount -t tmpfs -o size=256m tmpfs /opt/consul/data
cp -a /opt/consul/copy/. /opt/consul/data
restart consul
