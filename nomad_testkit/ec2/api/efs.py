"""What moto's EFS lacks: PutBackupPolicy. It is imported at the first request."""

import json
from typing import Any

from moto.efs.models import FileSystem
from moto.efs.responses import EFSResponse


def _put_backup_policy(response: Any) -> str:
    """Answer PutBackupPolicy."""
    _, (file_system,) = response.efs_backend.describe_file_systems(file_system_id=response._get_param("FileSystemId"))
    file_system._backup = response._get_param("BackupPolicy")["Status"] == "ENABLED"
    return json.dumps({"BackupPolicy": file_system.backup_policy})


# moto reports a disabled policy as missing, and Terraform waits until it is DISABLED.
FileSystem.backup_policy = property(lambda self: {"Status": "ENABLED" if self._backup else "DISABLED"})
EFSResponse.put_backup_policy = _put_backup_policy
