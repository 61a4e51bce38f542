# Stands in for lsmod: lists the modules that the host sees in /sys/module.
echo "Module                  Size  Used by"
for module in /sys/module/*; do
    [ ! -d "$module" ] || printf '%-19s %8d  0\n' "${module##*/}" 16384
done
