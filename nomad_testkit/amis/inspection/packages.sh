# Prints the status, name and version of each package of dpkg and rpm.
if command -v dpkg-query >/dev/null; then
  dpkg-query -W -f '${Status}\t${binary:Package}\t${Version}\n' || exit
fi
if command -v rpm >/dev/null; then
  rpm -qa --qf 'installed\t%{NAME}\t%|EPOCH?{%{EPOCH}:}|%{VERSION}-%{RELEASE}\n'
fi
