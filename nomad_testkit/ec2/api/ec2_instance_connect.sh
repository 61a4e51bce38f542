# Lets $user log in with $key for $seconds. The key's comment is $mark, by which a timer removes it.
home=$(getent passwd "$user" | cut -d: -f6) && [ -n "$home" ] || exit 1
install -d -m 700 -o "$user" "$home/.ssh"
printf '%s\n' "$key $mark" >> "$home/.ssh/authorized_keys"
chown "$user" "$home/.ssh/authorized_keys"
chmod 600 "$home/.ssh/authorized_keys"
systemd-run --quiet --on-active="$seconds" sed -i "/ $mark\$/d" "$home/.ssh/authorized_keys"
