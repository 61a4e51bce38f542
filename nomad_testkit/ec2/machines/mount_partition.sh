# Mounts $DISK on $FOLDER, and stays until standard input ends. Each argument is a set of mount options to try;
# the last resort is fuse2fs, at $OFFSET.

# A container's /dev may lack the loop devices that the kernel has.
test -b /dev/loop0 || mount -t devtmpfs devtmpfs /dev
for how; do
    mount -o "$how" "$DISK" "$FOLDER" && echo mounted && exec cat
done
fuse2fs -o "ro,offset=$OFFSET" "$DISK" "$FOLDER" && echo mounted && exec cat
