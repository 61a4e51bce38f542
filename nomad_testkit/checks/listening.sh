# Prints the listening addresses of each network namespace in which the allocation $0 has a process; $1 is tcp or udp.
# In the tables of the kernel, 0A is the state LISTEN, and 07 that of a UDP socket without a peer.
[ "$1" = udp ] && state=07 || state=0A
grep -lsza "^NOMAD_ALLOC_ID=$0" /proc/[0-9]*/environ | while read -r file; do
  awk -v state=$state '$4 == state "" {print $2}' "${file%environ}net/$1" "${file%environ}net/${1}6" 2>/dev/null
done | sort -u
