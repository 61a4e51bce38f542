# Undoes lend_disk.sh, without the $file that fills the disk.
# Copies what was written meanwhile to the folder's own disk, and keeps what running tasks have written there since.
set -e
if [ "$(findmnt -n -o SOURCE -M "$folder")" = nomad-testkit-fault ]; then
  rm -f "$file"
  for unit in $units; do systemctl stop $unit; done
  cd "$under"
  find . -xdev -depth ! -newer "$under.made" -print0 | while IFS= read -r -d '' one; do
    [ -e "$folder/$one" ] || [ -L "$folder/$one" ] || rm -df "$one"
  done
  cd /
  cp -axu "$folder/." "$under/"
  umount -R "$folder" || umount -R -l "$folder"
fi
for unit in $units; do systemctl reset-failed $unit || true; systemctl start --no-block $unit; done
if mountpoint -q "$under"; then umount -l "$under"; fi
rm -f "$under.made"
if [ -d "$under" ]; then rmdir "$under"; fi
