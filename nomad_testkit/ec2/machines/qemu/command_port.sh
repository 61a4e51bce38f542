#!/bin/sh
# Of the embedded EC2: runs the scripts that the cloud sends to the second serial port, also without a network.
# A request is the line SECONDS SCRIPT, and a response the line STATUS :STDOUT :STDERR, with the texts in base64.
work=/run/embedded-ec2-commands
mkdir -p -m 700 $work
exec <>/dev/ttyS1 >&0
stty raw -echo
echo ready
while read -r seconds script; do
    echo "$script" | base64 -d >$work/script
    timeout --kill-after=5 "$seconds" sh $work/script </dev/null >$work/stdout 2>$work/stderr
    status=$?
    echo "$status :$(base64 -w0 $work/stdout) :$(base64 -w0 $work/stderr)"
    rm -f $work/*
done
