# For bash. Sends $REQUEST, whose id is $1, to the address $2 and the port $3, and prints the status of the response.
# Exits with 10 if it cannot connect, and with 11 if the response is incomplete.
exec 3<>"/dev/tcp/$2/$3" || exit 10
echo "$1 connected" >&4
[ -n "$REQUEST" ] || { echo 200; exit; }
trap '' PIPE
printf %b "$REQUEST" >&3 && read -r _ status _ <&3 || exit 11
length=
while IFS=$': \r' read -r name value _ <&3 || exit 11; [ -n "$name" ]; do
  case $name in [Cc]ontent-[Ll]ength) length=$value ;; esac
done
if [ -n "$length" ]; then [ "$(head -c "$length" <&3 | wc -c)" = "$length" ]; else cat <&3 >/dev/null; fi || exit 11
echo "$status"
