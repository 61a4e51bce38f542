# Stop Nomad once this host is connected to the RPC port of a server, which is 1227 in hexadecimal, unless it is a
# server itself. Let it continue after $seconds, when the standard input ends, or if this script is terminated.

exec >/dev/null 2>&1  # nobody reads them, and a write would end this script

resume() { kill -CONT $(pidof nomad); }

# Those that listen on the port, in the state 0A, and those that are connected to it.
sockets() { grep -hos -e ':1227 0*:0000 0A ' -e ':1227 01 ' /proc/net/tcp /proc/net/tcp6; }

{
  until pids=$(pidof nomad); do sleep 0.1; done
  # A client registers within 0.3 s of its first contact.
  until found=$(sockets); [ -n "$found" ]; do sleep 0.01; done
  case $found in *0A*) exit;; esac
  kill -STOP $pids
  sleep "$seconds"
  resume
} </dev/null &
watcher=$!
trap 'kill "$watcher"; wait; resume' EXIT
trap exit HUP INT TERM
cat
