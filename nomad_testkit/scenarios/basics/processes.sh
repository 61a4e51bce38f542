# Prints the id, the parent and the allocation of each process that has $marker in its environment.
for file in $(grep -lsxzF "$marker" /proc/[0-9]*/environ); do
  process=${file%/environ}
  parent=$(sed -n 's/^PPid://p' $process/status)
  allocation=$(tr '\0' '\n' <$file | sed -n 's/^NOMAD_ALLOC_ID=//p')
  echo ${process#/proc/} $parent $allocation
done 2>/dev/null
true # a process may have exited meanwhile
