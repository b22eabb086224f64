"""Wrong settings of backups are reported with their names."""

from __future__ import annotations

import subprocess
import sys
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.etcd.backups import backups_in

from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from pathlib import Path


@pytest.mark.parametrize(
    ("settings", "field"),
    [
        ({"encryption": True}, "snapshot.encryption"),
        ({"recipients": ("age1nobody",)}, "snapshot.recipients"),
        ({"identity_file": "/absent"}, "snapshot.identityFile"),
        ({"location": "s3://"}, "snapshot.location"),
        ({"location": "https://nyc3.digitaloceanspaces.com"}, "snapshot.location"),
        ({"file": "etcd.snapshot"}, "snapshot.file"),
    ],
)
def test_a_wrong_setting_is_named(tmp_path: Path, settings: dict[str, Any], field: str) -> None:
    with pytest.raises(Invalid, match=rf"^{field}") as caught:
        backups_in(tmp_path, **settings)
    assert caught.value.field == field


def test_the_arguments_of_e2d_are_accepted(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    backups_in(tmp_path, extra_args={"RoleSessionName": "e2d"})
    assert "RoleSessionName" in capsys.readouterr().out


def test_opening_backups_imports_no_library_for_clouds_and_keys() -> None:
    """An idle manager must stay small."""
    code = """
import sys
from pathlib import Path
from decube.etcd_clusters.backups.locations import open_backups
from decube.etcd_clusters.backups.settings import BackupSettings
open_backups(BackupSettings(), Path("/nowhere"), None)
print(*sorted({"grpc", "obstore", "pyrage", "cryptography"} & {*sys.modules}))
"""
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.split() == []
