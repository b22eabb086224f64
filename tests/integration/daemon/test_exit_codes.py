"""A failed start prints the reason and the next step, and has its own exit code."""

from __future__ import annotations

import os
import resource
import shutil
import signal
import socket
import subprocess
from contextlib import contextmanager
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import Cli
from tests.support.tools import require
from tools.servers import CrashedError

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.node import NodeProcess


FREE = {
    "DECUBE_NODE_LISTEN_ADDRESS": "127.0.0.1:0",
    "DECUBE_API_REST_ADDRESS": "127.0.0.1:0",
    "DECUBE_API_GRPC_ADDRESS": "127.0.0.1:0",
}


def rejected(
    data: Path, *arguments: str, code: int, **environment: str
) -> subprocess.CompletedProcess[str]:
    """Run `decube up`, which must fail with this exit code and a hint; return the result."""
    cli = Cli(
        {**FREE, "DECUBE_NODE_DATA_DIR": str(data), **environment}, reason="it starts a server"
    )
    done = cli("up", *arguments)
    assert done.returncode == code, (done.returncode, done.stdout, done.stderr)
    assert "Traceback" not in done.stderr
    first, hint = done.stderr.splitlines()
    assert first.startswith("decube: ")
    assert hint.startswith("  ")
    return done


def test_a_segmentation_fault_leaves_the_stacks_in_the_output(node: NodeProcess) -> None:
    node.ensure_started()
    resource.prlimit(node.pid, resource.RLIMIT_CORE, (0, 0))
    node.running.send_signal(signal.SIGSEGV)
    node.running.wait()
    with pytest.raises(CrashedError, match="most recent call first"):
        node.kill()


def test_a_second_start_on_the_same_directory_names_the_pid(node: NodeProcess) -> None:
    node.ensure_started()
    done = rejected(node.directory / "data", code=20)
    assert f"is in use by process {node.pid}" in done.stderr


def test_a_server_whose_store_is_elsewhere_does_not_start_empty(node: NodeProcess) -> None:
    data, disk = node.directory / "data", node.directory / "disk"
    moved = {"DECUBE_ETCD_DATA_DIR": str(disk)}
    node.ensure_started()
    node.stop()
    assert f"in {data}/etcd/wal" in rejected(data, code=31, **moved).stderr
    assert not disk.exists()

    (data / "etcd").rename(disk)
    node.environment = {**node.environment, **moved}
    node.ensure_started()
    node.stop()
    assert f"in {disk}/wal" in rejected(data, f"--data-dir={data}", code=31, **moved).stderr
    rejected(data, code=31, DECUBE_ETCD_WAL_DIR=str(disk / "typo"), **moved)
    shutil.copytree(disk, data / "etcd")
    assert "may be outdated" in rejected(data, code=31).stderr
    shutil.rmtree(data / "etcd")
    disk.rename(node.directory / "unmounted")
    assert f"delete {data}/store-location" in rejected(data, code=31, **moved).stderr

    (data / "store-location").unlink()
    node.ensure_started()


def test_two_directories_with_one_log_are_rejected_too(node: NodeProcess, tmp_path: Path) -> None:
    node.ensure_started()
    log = node.directory / "data" / "etcd" / "wal"
    done = rejected(tmp_path / "other", code=20, DECUBE_ETCD_WAL_DIR=str(log))
    assert str(node.pid) in done.stderr


@pytest.mark.parametrize(
    ("variable", "what", "key"),
    [
        ("DECUBE_API_REST_ADDRESS", "REST", "api.rest.address"),
        ("DECUBE_API_GRPC_ADDRESS", "gRPC", "api.grpc.address"),
        ("DECUBE_NODE_LISTEN_ADDRESS", "etcd", "node.listen_address"),
    ],
)
def test_a_taken_port_names_the_listener_and_its_key(
    tmp_path: Path, variable: str, what: str, key: str
) -> None:
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        other.listen()
        address = f"127.0.0.1:{other.getsockname()[1]}"
        done = rejected(tmp_path / "data", code=21, **{variable: address})
    assert f"the {what} API cannot listen on {address}: the port is taken" in done.stderr
    assert key in done.stderr
    assert not (tmp_path / "data").exists(), "a refused first start leaves nothing"


@pytest.mark.parametrize("variable", list(FREE))
def test_an_address_of_another_machine_is_rejected(tmp_path: Path, variable: str) -> None:
    done = rejected(tmp_path / "data", code=26, **{variable: "192.0.2.1:7"})
    assert "cannot assign requested address" in done.stderr


@pytest.mark.parametrize("variable", list(FREE))
@pytest.mark.parametrize("host", ["nosuchhost.invalid", "no..host"])
def test_an_unknown_host_name_is_reported(tmp_path: Path, variable: str, host: str) -> None:
    done = rejected(tmp_path / "data", code=26, **{variable: f"{host}:7"})
    assert f"cannot listen on {host}:7: the name {host} cannot be resolved" in done.stderr


def test_two_listeners_at_one_address_are_rejected_before_anything_is_opened(
    tmp_path: Path,
) -> None:
    given = {
        "DECUBE_NODE_DATA_DIR": str(tmp_path / "data"),
        "DECUBE_API_REST_ADDRESS": "127.0.0.1:7",
        "DECUBE_API_GRPC_ADDRESS": "0.0.0.0:7",
    }
    for command in (("up",), ("config", "check")):
        done = Cli(given, reason="it starts a server")(*command)
        assert done.returncode == 2
        assert "api.grpc.address: 0.0.0.0:7 is taken by api.rest.address" in done.stderr
    assert not (tmp_path / "data").exists()


def test_a_first_start_with_a_bad_certificate_leaves_nothing(tmp_path: Path) -> None:
    """The new data directory stayed, and the next start found it in the wrong place."""
    files = {f"DECUBE_SECURITY_{name}_FILE": str(tmp_path / name) for name in ("CERT", "KEY")}
    rejected(tmp_path / "a" / "data", code=27, DECUBE_SECURITY_TLS_ENABLED="true", **files)
    assert list(tmp_path.iterdir()) == []


def test_a_directory_that_cannot_be_created_is_reported(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    done = rejected(tmp_path / "file" / "data", code=22)
    assert "cannot write the data directory" in done.stderr


@pytest.mark.requires("root", "setpriv")
@pytest.mark.parametrize("mode", [0o755, 0o700], ids=oct)
def test_a_directory_of_another_user_is_reported(tmp_path: Path, mode: int) -> None:
    """Below a directory that it could not enter, the start ended with a traceback."""
    data = tmp_path / "data"
    data.mkdir(mode=mode)
    os.chown(data, 65534, 65534)
    # Without these capabilities, the permissions of files apply to root.
    dropped = "-dac_override,-dac_read_search"
    unprivileged = ["setpriv", f"--bounding-set={dropped}", f"--inh-caps={dropped}"]
    done = subprocess.run(
        [*unprivileged, Cli.program(), "up", "--data-dir", data / "x"],
        capture_output=True,
        text=True,
        check=False,
        timeout=30,
    )
    assert done.returncode == 22, done.stderr
    assert "permission denied" in done.stderr


@contextmanager
def mounted(mount_point: Path, options: str) -> Iterator[Path]:
    """Mount a file system in memory, or skip the test."""
    mount_point.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", options, "tmpfs", str(mount_point)]
    require("mounts")
    subprocess.run(mount, check=True)
    try:
        yield mount_point
    finally:
        subprocess.run(["umount", str(mount_point)], check=True)


def test_a_full_disk_is_reported(tmp_path: Path) -> None:
    with mounted(tmp_path / "small", "size=64k") as mount_point:
        (mount_point / "filler").write_bytes(b"x" * 60 * 1024)
        done = rejected(mount_point / "data", code=23)
    assert "no room in the data directory" in done.stderr


def test_a_disk_without_room_for_the_log_is_reported(tmp_path: Path) -> None:
    with mounted(tmp_path / "small", "size=256k") as mount_point:
        (mount_point / "filler").write_bytes(b"x" * 200 * 1024)
        done = rejected(mount_point / "data", code=23)
    assert "no room in the data directory" in done.stderr


def test_a_read_only_file_system_is_reported(tmp_path: Path) -> None:
    with mounted(tmp_path / "fixed", "ro") as mount_point:
        done = rejected(mount_point / "data", code=22)
    assert "read-only file system" in done.stderr


def test_damaged_data_is_reported_with_file_and_offset(node: NodeProcess) -> None:
    node.ensure_started()
    etcd = Cli({"DECUBE_ENDPOINTS": node.etcd_address}, reason="the etcd port has no logins")
    etcd.succeed("kv", "put", "a", "b" * 64)
    etcd.succeed("kv", "put", "c", "d" * 64)
    node.stop()
    segment = max((node.directory / "data" / "etcd" / "wal").glob("*.log"))
    content = bytearray(segment.read_bytes())
    offset = content.index(b"b" * 64)
    content[offset] ^= 1
    segment.write_bytes(content)
    cli = Cli(
        {**FREE, "DECUBE_NODE_DATA_DIR": str(node.directory / "data")}, reason="it starts a server"
    )
    done = cli("up")
    assert done.returncode == 12, done.stderr
    assert segment.name in done.stderr
    assert "damaged at byte" in done.stderr


def test_unreachable_endpoints_are_reported_in_time(tmp_path: Path) -> None:
    done = rejected(
        tmp_path / "data",
        *("--endpoints", "127.0.0.1:1,127.0.0.1:2"),
        code=25,
        DECUBE_STORE_CONNECT_TIMEOUT="500ms",
    )
    assert "127.0.0.1:1, 127.0.0.1:2 cannot be reached within 500ms" in done.stderr


def test_a_bad_configuration_is_rejected_before_anything_is_touched(tmp_path: Path) -> None:
    cli = Cli(
        {"DECUBE_NODE_DATA_DIR": str(tmp_path / "data"), "DECUBE_API_RST": "1"},
        reason="it starts a server",
    )
    done = cli("up")
    assert done.returncode == 2
    assert "DECUBE_API_RST: no such setting; did you mean" in done.stderr
    assert not (tmp_path / "data").exists()
