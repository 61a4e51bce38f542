# Prints the time of the boot, the end of a unit's journal, and the time and the end of each log file.
# A record separator stands between them. It follows log_files.sh. Variables: bytes. Functions: journal_end.
journalctl -b -q --no-pager -o short-unix | head -n 1 | cut -d ' ' -f 1
printf '\036'
journal_end | tail -c "$bytes"
log_files | while read -r file; do
  printf '\036'
  date -r "$file" +%s.%N
  tail -c "$bytes" "$file"
done
