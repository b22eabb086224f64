"""Choice and lock of the data directory, and the errors for an unusable one."""

from __future__ import annotations

import errno
import fcntl
import json
import os
import shutil
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import TYPE_CHECKING

import pytest

from decube.config import data_path
from decube.config.data_path import choose_path
from decube.daemon import data_directory
from decube.daemon.data_directory import (
    INCARNATION_FILE,
    LOCK_FILE,
    NODE_FILE,
    DataDirectory,
    Incarnation,
    list_entries,
)
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.kit.ids import RandomIds
from decube.kit.process.boot import read_boot_id

if TYPE_CHECKING:
    from pathlib import Path


def test_a_user_without_a_home_gets_the_system_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A container with a user that /etc/passwd does not contain got a traceback."""
    monkeypatch.setattr(data_path, "SYSTEM_DIRECTORY", tmp_path / "absent" / "decube")
    monkeypatch.delenv("HOME", raising=False)
    monkeypatch.setattr(os, "getuid", lambda: 4_000_000_000)
    assert choose_path("", {}) == tmp_path / "absent" / "decube"


def test_a_file_system_without_locks_is_reported_with_a_solution(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On NFS without a lock service, the start ended with a traceback."""

    def flock(_descriptor: int, _operation: int) -> None:
        raise OSError(errno.ENOLCK, os.strerror(errno.ENOLCK))

    monkeypatch.setattr(fcntl, "flock", flock)
    with pytest.raises(StartFailure, match="its file system has no lock service") as caught:
        DataDirectory(tmp_path / "new").__enter__()
    assert caught.value.exit_code == ExitCode.DATA_DIRECTORY_NOT_WRITABLE
    assert "local_lock=flock" in str(caught.value.details["hint"])
    assert not (tmp_path / "new").exists()


def test_a_failed_start_removes_the_directories_that_it_created(tmp_path: Path) -> None:
    """An empty data directory stayed after a rejected start."""
    rejected = StartFailure("refused", ExitCode.CERTIFICATE_UNUSABLE, hint="")
    with suppress(StartFailure), DataDirectory(tmp_path / "a" / "b"):
        raise rejected
    assert list(tmp_path.iterdir()) == []


def test_servers_that_start_at_once_leave_the_lock_of_the_first(tmp_path: Path) -> None:
    """The rejected server removed the new directory of the other one, with its lock.

    A third server could then use the same directory.
    """

    def start(path: Path, together: threading.Barrier) -> DataDirectory | None:
        directory = DataDirectory(path)
        together.wait()
        with suppress(StartFailure):
            return directory.__enter__()
        return None

    with ThreadPoolExecutor(2) as threads:
        for number in range(100):
            path, together = tmp_path / str(number), threading.Barrier(2)
            started = list(threads.map(start, [path] * 2, [together] * 2))
            (first,) = filter(None, started)
            assert (path / LOCK_FILE).exists()
            first.__exit__(None, None, None)


def test_a_failed_start_keeps_all_data(tmp_path: Path) -> None:
    new, old = tmp_path / "new", tmp_path / "old"
    old.mkdir()
    rejected = StartFailure("refused", ExitCode.CERTIFICATE_UNUSABLE, hint="")
    with suppress(StartFailure), DataDirectory(new), DataDirectory(old):
        (new / "etcd").mkdir()
        raise rejected
    assert (new / "etcd").is_dir()
    assert old.is_dir()


def test_a_directory_with_only_lost_and_found_is_empty(tmp_path: Path) -> None:
    """A new ext4 volume was rejected for a restore, because it contains `lost+found`."""
    (tmp_path / "lost+found").mkdir()
    assert list(list_entries(tmp_path)) == []
    (tmp_path / "etcd").mkdir()
    assert list(list_entries(tmp_path)) == [tmp_path / "etcd"]


def test_the_configured_directory_is_used_unchanged(tmp_path: Path) -> None:
    assert choose_path(str(tmp_path / "x"), {}) == tmp_path / "x"


def test_the_system_directory_is_the_default_where_it_is_writable(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(data_path, "SYSTEM_DIRECTORY", tmp_path / "decube")
    assert choose_path("", {}) == tmp_path / "decube"
    assert not any(tmp_path.iterdir()), "`decube health` created the directory"


@pytest.mark.parametrize(
    ("state", "expected"),
    [("/somewhere/state", "/somewhere/state/decube"), ("", "~"), ("relative/is/ignored", "~")],
)
def test_the_second_default_is_the_users_state_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, state: str, expected: str
) -> None:
    monkeypatch.setattr(data_path, "SYSTEM_DIRECTORY", tmp_path / "absent" / "decube")
    monkeypatch.setenv("HOME", str(tmp_path))
    chosen = str(choose_path("", {"XDG_STATE_HOME": state}))
    assert chosen == (expected if expected != "~" else f"{tmp_path}/.local/state/decube")


def test_a_second_process_is_rejected_with_the_pid_of_the_first(tmp_path: Path) -> None:
    program = (
        "import sys, pathlib\n"
        "from decube.daemon.data_directory import DataDirectory\n"
        "with DataDirectory(pathlib.Path(sys.argv[1])):\n"
        "    print('locked', flush=True)\n"
        "    sys.stdin.read()\n"
    )
    with subprocess.Popen(
        [sys.executable, "-c", program, str(tmp_path)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as other:
        assert other.stdout is not None
        assert other.stdout.readline() == "locked\n"
        with pytest.raises(StartFailure, match=f"in use by process {other.pid}") as caught:
            DataDirectory(tmp_path).__enter__()
        assert caught.value.exit_code == ExitCode.DATA_DIRECTORY_IN_USE
        other.kill()
    with DataDirectory(tmp_path):
        assert (tmp_path / LOCK_FILE).read_text() == f"{os.getpid()}\n"


def test_the_node_file_exists_only_while_the_server_runs(tmp_path: Path) -> None:
    with DataDirectory(tmp_path / "new" / "data") as directory:
        assert directory.path.stat().st_mode & 0o777 == 0o700
        directory.publish({"pid": 7})
        assert json.loads((directory.path / NODE_FILE).read_text()) == {"pid": 7}
        directory.publish({"pid": 8})
        assert json.loads((directory.path / NODE_FILE).read_text()) == {"pid": 8}
    assert [entry.name for entry in directory.path.iterdir()] == [LOCK_FILE]


def test_a_file_instead_of_the_directory_is_reported(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(StartFailure, match="there is a file where a directory should be") as caught:
        DataDirectory(tmp_path / "file").__enter__()
    assert caught.value.exit_code == ExitCode.DATA_DIRECTORY_NOT_WRITABLE


@pytest.mark.requires("a user other than root")
def test_a_directory_of_another_user_is_reported(tmp_path: Path) -> None:
    tmp_path.chmod(0o500)
    with pytest.raises(StartFailure, match="permission denied") as caught:
        DataDirectory(tmp_path).__enter__()
    assert caught.value.exit_code == ExitCode.DATA_DIRECTORY_NOT_WRITABLE


def test_a_full_disk_has_its_own_error(tmp_path: Path) -> None:
    error = OSError(28, "No space left on device")
    failure = data_directory.directory_failure(tmp_path, error)
    assert failure.exit_code == ExitCode.DISK_FULL
    assert "no room in the data directory" in failure.message


def test_only_the_same_lock_in_the_same_boot_proves_that_a_server_ended(tmp_path: Path) -> None:
    def start(path: Path) -> Incarnation:
        with DataDirectory(path) as directory:
            return directory.begin_incarnation(RandomIds())

    data = tmp_path / "data"
    first, second = start(data), start(data)
    assert first.ended == ""
    assert second.ended == first.current != second.current

    (data / INCARNATION_FILE).write_text(second.current.replace(read_boot_id(), "another"))
    with DataDirectory(data) as running:
        assert running.begin_incarnation(RandomIds()).ended == ""
        assert start(shutil.copytree(data, tmp_path / "clone")).ended == ""
        (data / LOCK_FILE).unlink()
        assert start(data).ended == ""
