"""Users, roles and their passwords move with a snapshot, from etcd to DeCube and back."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING

from tests.conformance.etcd_files.test_snapshots import restored_etcd
from tests.support.cli import Cli
from tests.support.node import NodeProcess
from tests.support.peers import PATIENT_ETCDCTL, peer

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from tests.support.node import ServerProcess

SETUP = """
put app/a 1
user add root:secret
user grant-role root root
role add reader
role grant-permission reader read --prefix app/
user add alice:word
user grant-role alice reader
user add service --no-password
auth enable
"""

ACCESS = """
--user alice:word get app/a
--user alice:word put app/a 2
--user alice:wrong get app/a
get app/a
--user root:secret user list
--user root:secret role get reader
--user root:secret auth status
"""


def each(address: str, commands: str) -> list[tuple[int, str]]:
    """Run a command of etcdctl for each line."""
    found = []
    for line in commands.strip().splitlines():
        command = [peer("etcdctl"), f"--endpoints={address}", *PATIENT_ETCDCTL, *line.split()]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
        found.append((done.returncode, done.stdout))
    return found


def save(address: str, file: Path) -> Path:
    assert each(address, f"--user root:secret snapshot save {file}")[0][0] == 0
    return file


def test_users_move_with_a_snapshot(
    tmp_path: Path, fresh_etcd: Callable[[], str], servers: list[ServerProcess]
) -> None:
    address = fresh_etcd()
    assert {code for code, _ in each(address, SETUP)} == {0}
    expected = each(address, ACCESS)
    assert [code == 0 for code, _ in expected] == [True, False, False, False, True, True, True]

    node = NodeProcess(tmp_path / "decube")
    node.directory.mkdir()
    file, data = save(address, tmp_path / "etcd.db"), node.directory / "data"
    done = Cli()("snapshots", "restore", "--from-etcd", str(file), "--data-dir", str(data))
    assert done.returncode == 0, done.stderr
    servers.append(node)
    node.ensure_started()
    assert each(node.etcd_address, ACCESS) == expected

    file = save(node.etcd_address, tmp_path / "decube.db")
    assert each(restored_etcd(file, tmp_path / "restored", servers), ACCESS) == expected
