# Prints each file of the arguments as one line of base64. An unreadable one becomes a zero byte, which no text has.
for file; do
  base64 -w0 "$file" || printf AA==
  echo
done
