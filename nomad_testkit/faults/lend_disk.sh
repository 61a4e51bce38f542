# Replaces $folder with a copy in a file system of $size bytes, and restarts $units. The original stays in $under.
set -e
mkdir -p "$under"
mount --bind "$folder" "$under"
mount --make-private "$under"
touch "$under.made"
for unit in $units; do systemctl stop $unit; done
mount -t tmpfs -o "size=$size" nomad-testkit-fault "$folder"
cp -ax "$under/." "$folder/"
for unit in $units; do systemctl start --no-block $unit; done
