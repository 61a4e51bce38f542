# Prints $MESSAGE, and runs its arguments until the task is stopped.
# Process 1 of a pid namespace ignores signals that it has no handler for, so a shell stays in front.
printf '%s\n' "$MESSAGE"
"$@" &
trap 'kill $!; exit 0' INT TERM
wait $!
