"""The command line: a verb is a module of its name, which registers its command on the group."""

import importlib
import pkgutil
import platform

from nomad_testkit.errors import NO_WINDOWS

if platform.system() == "Windows":  # the commands cannot even be imported there
    raise SystemExit(NO_WINDOWS)

from nomad_testkit.cli.group import main

for _module in pkgutil.iter_modules(__path__):
    importlib.import_module(f"{__name__}.{_module.name}")

__all__ = ["main"]
