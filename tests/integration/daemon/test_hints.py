"""The hint of a failed start leads to a running server with all its data."""

from __future__ import annotations

import re
import shlex
import shutil
import subprocess
from typing import TYPE_CHECKING

from tests.support.cli import Cli
from tests.support.tools import require

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.node import NodeProcess


def etcd_client(node: NodeProcess) -> Cli:
    return Cli({"DECUBE_ENDPOINTS": node.etcd_address}, reason="the etcd port has no logins")


def put(node: NodeProcess) -> None:
    etcd_client(node).succeed("kv", "put", "a", "kept")


def assert_kept(node: NodeProcess) -> None:
    done = etcd_client(node)("kv", "get", "a")
    assert "kept" in done.stdout, done.stderr


def failed_start(node: NodeProcess, code: int) -> str:
    """Start a server that cannot start, and return the hint."""
    node.start()
    assert node.running.wait(60) == code, node.last_output()
    node.process = None
    return node.last_output().rstrip().rpartition("\n")[2].strip()


def test_after_a_full_disk_the_server_continues_on_the_same_data(
    node: NodeProcess, tmp_path: Path
) -> None:
    """The hint suggested another data directory, which starts an empty store."""
    mount_point = tmp_path / "disk"
    mount_point.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", "size=1g", "tmpfs", str(mount_point)]
    require("mounts")
    subprocess.run(mount, check=True)
    try:
        node.environment = {**node.environment, "DECUBE_NODE_DATA_DIR": str(mount_point / "data")}
        node.ensure_started()
        put(node)
        node.stop()
        (mount_point / "data" / "decube.lock").unlink()
        resize(mount_point, shutil.disk_usage(mount_point).used)
        hint = failed_start(node, 23)
        assert "data-dir" not in hint
        assert "free space on that disk" in hint
        resize(mount_point, 1 << 30)
        node.ensure_started()
        assert_kept(node)
        node.stop()
    finally:
        node.kill()
        subprocess.run(["umount", str(mount_point)], check=True)


def resize(mount_point: Path, size: int) -> None:
    subprocess.run(["mount", "-o", f"remount,size={size}", str(mount_point)], check=True)


def test_the_suggested_command_creates_a_pair_that_works(node: NodeProcess, tmp_path: Path) -> None:
    """The hint suggested only `decube certs issue`, which needs a CA."""
    cert_file, key_file = tmp_path / "node-1.pem", tmp_path / "node-1.key"
    cert_file.write_text("not a certificate")
    key_file.write_text("not a key")
    node.environment = {
        **node.environment,
        "DECUBE_SECURITY_TLS_ENABLED": "true",
        "DECUBE_SECURITY_CERT_FILE": str(cert_file),
        "DECUBE_SECURITY_KEY_FILE": str(key_file),
    }
    hint = failed_start(node, 27)
    inspect, issue = re.findall(r"`decube ([^`]+)`", hint)
    cli, here = Cli(reason="it needs no server"), ("--dir", str(tmp_path))
    assert cli(*shlex.split(inspect.replace("FILE", str(cert_file)))).returncode != 0
    assert cli("certs", "init", *here).returncode == 0
    typed = issue.replace("NAME", "node-1").replace("HOST", "127.0.0.1")
    done = cli(*shlex.split(typed), *here, "--force")
    assert done.returncode == 0, done.stderr
    node.start()
    node.wait_until_written(tmp_path / "data" / "node.json", "pid")


def test_a_directory_in_use_is_free_when_its_server_has_stopped(node: NodeProcess) -> None:
    node.ensure_started()
    put(node)
    free = dict.fromkeys(("DECUBE_API_REST_ADDRESS", "DECUBE_API_GRPC_ADDRESS"), "127.0.0.1:0")
    given = {**node.environment, **free, "DECUBE_NODE_LISTEN_ADDRESS": "127.0.0.1:0"}
    second = Cli(given, reason="it starts a server")("up")
    assert second.returncode == 20
    assert "stop that server first" in second.stderr
    node.stop()
    node.ensure_started()
    assert_kept(node)
