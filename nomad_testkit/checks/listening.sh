# Prints the listening addresses of each network namespace in which the allocation $0 has a process.
# In the tables of the kernel, 0A is the state LISTEN.
grep -lsza "^NOMAD_ALLOC_ID=$0" /proc/[0-9]*/environ | while read -r file; do
  awk '$4 == "0A" {print $2}' "${file%environ}net/tcp" "${file%environ}net/tcp6" 2>/dev/null
done | sort -u
