"""Whether an external etcd is open to clients without a user."""

from __future__ import annotations

import json
import subprocess
from typing import TYPE_CHECKING

from tests.support.cli import Cli
from tests.support.node import NodeProcess
from tests.support.peers import etcdctl_of

from decube.access.external_etcd import is_open
from decube.store.remote import Credentials, RemoteOptions, RemoteStore

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

ROOT = Credentials(username="root", password="secret")  # noqa: S106 - of the test


def etcdctl(address: str, *command: str) -> None:
    line = [etcdctl_of("3.7.1"), "--endpoints", address, *command]
    subprocess.run(line, check=True, capture_output=True, timeout=30)


async def test_an_etcd_is_open_until_its_authentication_is_enabled(
    fresh_etcd: Callable[..., str],
) -> None:
    address = fresh_etcd()
    etcdctl(address, "user", "add", f"root:{ROOT.password}")
    etcdctl(address, "user", "grant-role", "root", "root")
    store = await RemoteStore.connect(RemoteOptions(endpoints=(address,), credentials=ROOT))
    assert await is_open(store)
    etcdctl(address, "auth", "enable")
    assert not await is_open(store)
    await store.close()


async def test_init_says_whether_the_etcd_below_is_open(
    fresh_etcd: Callable[..., str], tmp_path: Path
) -> None:
    """It had one text for all clusters, and did not notice an open one."""
    address = fresh_etcd()
    etcdctl(address, "user", "add", f"root:{ROOT.password}")
    etcdctl(address, "user", "grant-role", "root", "root")
    options = {
        "DECUBE_STORE_BACKEND": "etcd",
        "DECUBE_STORE_ENDPOINTS": address,
        "DECUBE_STORE_USERNAME": ROOT.username,
        "DECUBE_STORE_PASSWORD": ROOT.password,
    }
    with NodeProcess(tmp_path, **options) as node:
        node.ensure_started()
        settings = {"DECUBE_ADDRESS": node.rest_address, "XDG_CONFIG_HOME": str(tmp_path)}
        decube = Cli(settings, reason="only the owner can turn access control on")
        begun = decube("access", "init", "--yes")
        assert begun.returncode == 0, begun.stderr
        assert "access control has no effect for those who reach the etcd" in begun.stderr
        assert decube("access", "off", "--yes").returncode == 0
        etcdctl(address, "auth", "enable")
        begun = decube("access", "init", "--yes", "-o", "json")
        assert begun.returncode == 0, begun.stderr
        assert json.loads(begun.stdout)["is_on"]
        assert "cannot protect an external etcd" in begun.stderr
