# For bash. Reads a request a line, and runs the script $1 for each in the background.
export LC_ALL=C
exec 4>&1
for program in timeout head wc cat; do command -v $program >/dev/null || { echo "no $program"; exit; }; done
echo ready
while read -r id seconds address port REQUEST; do
  echo "$id left"
  export REQUEST
  { said=$(timeout "$seconds" bash -c "$1" - "$id" "$address" "$port" 2>&1); echo "$id ended $? ${said##*: }"; } &
done
