"""Architectures of processors, by the names that Go, Debian and OCI have for them, such as ``amd64``."""

import platform

SUPPORTED = {"x86_64": "amd64", "aarch64": "arm64"}
"""Those of machines with an embedded EC2, by the kernel's names."""
ON_EC2 = {"amd64": "x86_64", "arm64": "arm64"}
_IN_ELF = {
    62: "amd64",
    183: "arm64",
    3: "386",
    40: "arm",
    8: "mips",
    20: "ppc",
    21: "ppc64le",
    22: "s390x",
    243: "riscv64",
}
"""e_machine in the ELF specification's generic ABI."""


def machine_architecture(machine: str = "") -> str:
    """Return the architecture of a machine by its kernel's name for it, by default of this machine.

    >>> machine_architecture("aarch64"), machine_architecture("riscv64")
    ('arm64', 'riscv64')
    """
    machine = machine or platform.machine()
    return SUPPORTED.get(machine, machine)


def elf_architecture(header: bytes) -> str:
    """Return the architecture in the first 20 bytes of an executable; empty if they are no ELF header."""
    if len(header) < 20 or header[:4] != b"\x7fELF":
        return ""
    number = int.from_bytes(header[18:20], "big" if header[5] == 2 else "little")
    return _IN_ELF.get(number, f"ELF machine {number}")
