# Prints the end of each log file under a title. It follows cluster/log_files.sh. Variables: bytes.
log_files | while read -r file; do
  echo "==> $file, written at $(date -r "$file" +%s.%N) <=="
  tail -c "$bytes" "$file"
done
