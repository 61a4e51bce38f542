# Prints something if the process $pid has files open in $folder, or if its data directory $data is in that folder:
# an agent that has just started may not have opened its files yet.
folder=$(readlink -f "$folder")
find /proc/$pid/fd -lname "$folder/*" 2>/dev/null || true
if [ -n "$data" ] && data=$(readlink -f "$data"); then case $data/ in "$folder"/*) echo "$data";; esac; fi
