# Stop Nomad once this host is connected to the RPC port of a server, which is 1227 in hexadecimal, unless it is a
# server itself. Let it continue after $seconds, when the standard input ends, or if this script is terminated.

exec >/dev/null 2>&1  # nobody reads them, and a write would end this script

listens=':1227 0*:0000 0A '
is_connected=':1227 01 '

has_socket() { grep -qs "$@" /proc/net/tcp /proc/net/tcp6; }
resume() { kill -CONT $(pidof nomad); }

{
  until pids=$(pidof nomad); do sleep 0.1; done
  # A client registers within 0.3 s of its first contact.
  until has_socket -e "$listens" -e "$is_connected"; do sleep 0.01; done
  kill -STOP $pids
  has_socket -e "$listens" || sleep "$seconds"
  resume
} </dev/null &
watcher=$!
trap 'kill "$watcher"; wait; resume' EXIT
trap exit HUP INT TERM
cat
