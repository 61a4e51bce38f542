# Prints the paths of the packages on standard input.
if dpkg-query -W dpkg >/dev/null 2>&1; then
  xargs dpkg-query -L
else
  xargs rpm -ql
fi
