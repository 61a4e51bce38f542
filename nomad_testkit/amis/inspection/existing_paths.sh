# Prints the arguments that exist.
for path; do
  if [ -e "$path" ]; then printf '%s\n' "$path"; fi
done
