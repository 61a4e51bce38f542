# Prints each file of the arguments, and each directory's configuration files: the byte 036, a path, a line feed, text.
for path; do
  for file in "$path" "$path"/*; do
    case $file in
      "$path"|*.hcl|*.json) [ -f "$file" ] && printf '\036%s\n' "$file" && cat "$file";;
    esac
  done
done
