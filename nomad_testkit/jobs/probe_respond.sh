# Answers one HTTP request on standard input with $MESSAGE.
while read -r line; do case $line in ??*) ;; *) break ;; esac; done
printf 'HTTP/1.0 200 OK\r\n\r\n%s\n' "$MESSAGE"
