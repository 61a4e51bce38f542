# Runs the command in $validator on a temporary file with the JSON in $defaults, and then the arguments.
file=$(mktemp --suffix=.json) || exit
trap 'rm "$file"' EXIT
chmod 644 "$file" && echo "$defaults" > "$file" || exit
eval "$validator" '"$file" "$@"' 2>&1
