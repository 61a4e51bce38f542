"""Let a cloud's process load moto in half the time and memory; nothing else can start before it has."""

import functools
from typing import Any

import botocore.loaders
import botocore.session
lazy import moto.core.utils
lazy import moto.utilities.utils


def prepare_moto(region: str) -> None:
    """Let moto, before its first import, read each file once, and none that only other regions need.

    For the whole process and for good: use it only where one cloud runs.
    """
    # With a hook for OrderedDict, json.loads takes twice as long.
    botocore.loaders.OrderedDict = None  # type: ignore[assignment, misc]
    # Each session and each loader would read the models of EC2 anew, of 5 MB.
    botocore.session.get_session = functools.cache(botocore.session.get_session)  # type: ignore[assignment]
    load_file = functools.cache(botocore.loaders.JSONFileLoader().load_file)
    botocore.loaders.JSONFileLoader.load_file = lambda _, path: load_file(path)  # type: ignore[assignment, method-assign]

    moto.core.utils.create_loader = functools.cache(moto.core.utils.create_loader)
    load_resource = moto.utilities.utils.load_resource

    def load_resource_of_region(path: str) -> Any:
        folder, _, name = path.rpartition("/")
        return load_resource(path) if "/instance_type_offerings/" not in folder or name.startswith(region) else []

    moto.utilities.utils.load_resource = load_resource_of_region
