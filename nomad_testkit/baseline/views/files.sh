# Prints the files that belong to no package, in sections as host.sh does. It only reads. $skipped is a regular expression.
export LC_ALL=C PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
exec 2>/dev/null
section() { printf '\036%s\n' "$1"; }
tab=$(printf '\t')
encoded() { while IFS= read -r file; do printf '%s' "$file$tab"; head -c 65536 "$file" | base64 -w0; echo; done; }
format='%p\t%Y\t%s\t%U:%u:%G:%g:%m\t%y\n'

own=$({
  cat /var/lib/dpkg/info/*.list
  rpm -qal
  echo ---
  find /etc /usr/local /opt /srv /usr/bin /usr/sbin /usr/libexec /usr/lib/sysctl.d /usr/lib/systemd/system \
    /var/lib/cloud/scripts /var/spool/cron \
    -maxdepth 4 -regextype posix-extended -regex "$skipped" -prune -o ! -lname '/etc/alternatives/*' -printf "$format"
  find / /var /var/lib /var/log /home -mindepth 1 -maxdepth 1 -type d -printf "$format"
} | awk -F '\t' '
  $0 == "---" { listing = 1; next }
  !listing { packaged[$0]; packaged["/usr" $0]; next }
  NF == 5 && (!($1 in packaged) || $2 == "d")')
section own; printf '%s\n' "$own"

section programs; echo "$PATH" | tr : '\n' | while read -r folder; do find -H "$folder" -maxdepth 1 -executable -xtype f; done

# Also packages' files that teams edit, or that can override a team's.
# A link is small, whatever it leads to.
section texts
{
  printf '%s\n' "$own" | awk -F '\t' '$2 == "f" && $3 <= 65536 && ($1 ~ /^\/(etc|var)\// || $1 ~ /bin\/[^\/]*$|\.(sh|conf|env)$/) { print $1 }'
  ls -d /etc/sysctl.conf /etc/sysctl.d/*.conf /usr/lib/sysctl.d/*.conf /etc/ssh/sshd_config /etc/ssh/sshd_config.d/*.conf \
    /etc/security/limits.conf /etc/security/limits.d/*.conf /etc/systemd/*.conf /usr/lib/systemd/*.conf.d/*.conf \
    /etc/environment /etc/crontab
} | sort -u | encoded

# Outside of /etc, most such files are a program's data.
section "more texts"
printf '%s\n' "$own" | awk -F '\t' '
  $2 == "f" && $3 <= 65536 && $1 ~ /^\/(opt|srv|usr\/local)\/(.*\/)?(etc\/|conf|settings).*\.(json|ya?ml|toml|ini|cfg)$/ { print $1 }' | encoded

section kernel
cat /etc/sysctl.conf /etc/sysctl.d/*.conf | sed -nE 's/^\s*-?([a-z][A-Za-z0-9_./-]+)\s*=.*/\1/p' | tr / . | sort -u |
  while read -r name; do value=$(cat "/proc/sys/$(echo "$name" | tr . /)") && echo "$name=$value"; done
section end
