# Prints the arguments for which the command in $test succeeds, which finds each in $file.
for file; do
  if eval "$test"; then printf '%s\n' "$file"; fi
done
