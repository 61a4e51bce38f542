# Stands in for the commands of udevadm that need a running udev, and reports them to $requests.
case $1 in
    control | trigger) echo "udevadm $1" 2>/dev/null >$requests; exit 0 ;;
    settle) exit 0 ;;
esac
exec /bin/udevadm "$@"
