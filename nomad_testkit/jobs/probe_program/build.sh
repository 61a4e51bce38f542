#!/bin/sh
# Build the binaries of probe.c. With `pip install ziglang==0.13.0`, they are the same on every machine.
set -eu
cd "$(dirname "$0")"

build() {
  cc="python3 -m ziglang cc -target $2-linux-musl -Os -s"
  # Linux does not align the stack as for a called function, hence no vector registers.
  $cc -c -Wall -Werror -fno-builtin -fno-stack-protector -fno-unwind-tables -mgeneral-regs-only -o probe.o probe.c
  $cc -static -nostdlib -o "$1" probe.o
  rm probe.o
  chmod 644 "$1"
}

build amd64 x86_64
build arm64 aarch64
