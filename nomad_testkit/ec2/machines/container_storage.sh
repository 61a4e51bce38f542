# Moves the directories of container runtimes off the root's overlay, on which they could not mount overlays.
# container_storage.py sets $storage, where they go, and $defaults, where they usually are.
mountpoint -q "$storage" || exit 0

move() {
    path=$(realpath -m "$1")
    new=$storage$path
    above=$path
    until [ -e "$above" ]; do above=$(dirname "$above"); done
    # A directory on a volume is fine. One with mounts in it is in use.
    [ "$(stat -f -c %T "$above")" = overlayfs ] && ! grep -qF -e " $path/" -e " $path " /proc/self/mounts || return 0
    # The link to an earlier directory was removed, or has moved.
    [ ! -e "$new" ] || new=$(mktemp -u "$new.XXXXXX")
    mkdir -p "${new%/*}" "${path%/*}/" || return
    if [ -d "$path" ]; then mv "$path" "$new"; else mkdir -m 711 "$new"; fi && ln -s "$new" "$path"
}

# Prints the last match of a pattern in a unit and in configuration files.
configured() {
    pattern=$1 unit=$2
    shift 2
    { systemctl cat "$unit"; cat "$@"; } 2> /dev/null | sed -En "/^[[:space:]]*#/d; s,$pattern,\\2,p" | tail -n 1
}

case $1 in
docker)
    root=$(configured '.*(--data-root|"data-root")[ =:"]+(/[^" ]+).*' docker.service \
        /etc/default/docker /etc/sysconfig/docker /etc/sysconfig/docker-storage /etc/docker/daemon.json)
    move "${root:-/var/lib/docker}" ;;
containerd)
    root=$(configured '(^root|.*--root)[^/]+(/[^"'\'' ]+).*' containerd.service /etc/containerd/config.toml)
    move "${root:-/var/lib/containerd}" ;;
*)
    # Most images have the links already, and this test starts no process.
    for path in $defaults; do
        [ "/$path" -ef "$storage/$path" ] || move "/$path"
    done ;;
esac
