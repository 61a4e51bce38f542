# Mounts a tmpfs in place of huge pages, and reports that to $requests.
echo "mount -t hugetlbfs" 2>/dev/null >$requests
exec mount -i -t tmpfs -o mode=755 "$1" "$2"
