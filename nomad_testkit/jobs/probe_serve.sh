# Defines `serve`, which runs the script in $RESPOND for each connection.
serve() {
  if command -v systemd-socket-activate >/dev/null; then
    [ -n "$PROBE_ADDRESS" ] || PROBE_ADDRESS=$NOMAD_ADDR_http
    exec systemd-socket-activate --listen "$PROBE_ADDRESS" --accept --inetd -E MESSAGE /bin/sh -c "$RESPOND"
  elif command -v busybox >/dev/null; then
    exec busybox nc -ll -p "$NOMAD_PORT_http" -e /bin/sh -c "$RESPOND"
  fi
  echo "expected systemd-socket-activate or busybox to serve HTTP, found neither in $PATH" >&2
  exit 127
}
