# Prints the end of the first of $logs that has any text, and why units that the user data started have failed.
# Each title begins with $part. The function own_lines prints a log without the lines of cloud-init.
for log in $logs; do
  if [ -s "$log" ]; then
    echo "$part$log ends:"
    own_lines "$log" | tail -n "$lines"
    break
  fi
done

# Of a unit that the user data could not start, systemctl prints only the name.
for unit in $(sed -En 's/^Job for ([^ ]+) failed.*/\1/p' $logs | sort -u); do
  echo "$part$unit did not start:"
  said=$(journalctl "_SYSTEMD_UNIT=$unit" --no-pager -o cat -n 200)
  printf '%s\n' "$said" | grep -iE 'error|fail|fatal|panic' || printf '%s\n' "$said"
done
