"""`decube snapshots` with and without a running server."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import signal
from typing import TYPE_CHECKING

import pyrage
import pytest
import yaml
from tests.support.cli import Cli, InnerCli
from tests.support.network.tcp_proxy import TcpProxy
from tests.support.node import NodeProcess
from tests.support.store.backends import remote
from tests.support.store.snapshots import noise
from tests.support.users import as_owner, logged_in, turn_on_access_control
from tests.support.waiting import WAIT_S_MAX, wait_until

from decube.daemon.data_directory import DataDirectory
from decube.kit.exit_codes import StartFailure
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

pytestmark = pytest.mark.role("cluster-admin")
ABSENT = "snap-20260131T120000000Z-1f2e3d4c"

UNREACHABLE_S3 = {
    "AWS_ENDPOINT_URL": "http://127.0.0.1:9",
    "AWS_ACCESS_KEY_ID": "a",
    "AWS_SECRET_ACCESS_KEY": "b",
}


@pytest.fixture
def on_server() -> InnerCli:
    return InnerCli(reason="`restore --from` reads the files of the server's machine")


def create_snapshot(cli: InnerCli) -> str:
    done = cli("snapshots", "create", "-o", "name")
    assert done.returncode == 0, done.stderr
    return done.stdout.strip().removeprefix("snapshot/")


def test_create_list_verify_and_delete_a_snapshot(cli: InnerCli) -> None:
    done = cli("snapshots", "create", "weekly", "-m", "by=admin", "-o", "yaml")
    assert done.returncode == 0, done.stderr
    snapshot = yaml.safe_load(done.stdout)
    assert (snapshot["name"], snapshot["status"]) == ("weekly", "completed")
    assert snapshot["metadata"] == {"by": "admin"}
    name = snapshot["id"]
    assert json.loads(cli("snapshots", "get", f"snapshot/{name}", "-o", "json").stdout) == snapshot
    table = cli("snapshots", "list").stdout.splitlines()
    assert table[0].split()[:3] == ["ID", "NAME", "STATUS"]
    assert table[1].split()[:3] == [name, "weekly", "completed"]
    verified = cli("snapshots", "verify", name)
    assert verified.returncode == 0
    assert verified.stdout.splitlines()[1].split() == ["valid", "yes"]
    assert cli("snapshots", "delete", "--yes", name).stdout == f"snapshot/{name} deleted\n"
    assert cli("snapshots", "get", name).returncode == 3
    assert cli("snapshots", "delete", "--yes", name).returncode == 3
    assert cli("snapshots", "delete", "--yes", name, "--ignore-not-found").returncode == 0


def test_a_restore_brings_deleted_objects_back(cli: InnerCli) -> None:
    cli("pods", "create", "restored")
    name = create_snapshot(cli)
    cli("pods", "delete", "restored")
    done = cli("snapshots", "restore", "--yes", name)
    assert done.returncode == 0, done.stderr
    assert done.stdout.startswith(f"snapshot/{name} restored\n")
    assert cli("pods", "get", "restored").returncode == 0


def test_a_damaged_snapshot_has_exit_code_12(
    cli: InnerCli, on_server: InnerCli, running: NodeProcess, tmp_path: Path
) -> None:
    name = create_snapshot(cli)
    chunk = running.directory / "data" / "snapshots" / name / "chunk-0"
    content = chunk.read_bytes()
    chunk.write_bytes(content[:-1] + bytes((content[-1] ^ 1,)))
    file = str(tmp_path / "backup.tar")
    for command in (["download", name, file], ["verify", name], ["restore", "--yes", name]):
        done = cli("snapshots", *command)
        assert done.returncode == 12, done.stderr
        assert f"snapshot {name} is damaged" in done.stderr
    assert list(tmp_path.iterdir()) == []
    log = running.log.read_text()
    assert log.count("a snapshot was not packed") == 1
    assert "ASGI" not in log
    assert "Traceback" not in log
    location = f"{running.directory / 'data'}/{name}"
    done = on_server(
        "snapshots", "restore", "--from", location, "--data-dir", str(tmp_path / "new")
    )
    assert done.returncode == 12
    assert "decube snapshots list" not in done.stderr  # that command needs a server
    assert "--from LOCATION/ID restores another snapshot" in done.stderr


async def test_an_interrupted_download_is_not_reported_as_the_damage_of_an_earlier_one(
    tmp_path: Path,
) -> None:
    with NodeProcess(tmp_path) as node:
        node.ensure_started()
        # More than the socket buffers hold, so that the server notices the broken connection.
        async with remote(node.etcd_address) as store:
            for number in range(16):
                await store.txn(Txn(success=(Put(b"%d" % number, noise(1 << 20, number)),)))
        turn_on_access_control(node)
        cli = logged_in(node, "cluster-admin").in_own_process()
        name = await asyncio.to_thread(create_snapshot, cli)
        download = ("snapshots", "download", name, str(tmp_path / "backup.tar"))
        chunk = node.directory / "data" / "snapshots" / name / "chunk-0"
        content = await asyncio.to_thread(chunk.read_bytes)
        await asyncio.to_thread(chunk.write_bytes, bytes(len(content)))
        for _ in range(2):
            assert (await asyncio.to_thread(cli, *download)).returncode == 12
        await asyncio.to_thread(chunk.write_bytes, content)
        async with TcpProxy(node.rest_address) as proxy:
            proxy.response_bytes_max = 1 << 16
            token = cli.succeed("access", "tokens", "create", "cluster-admin-user").strip()
            address = ("--address", f"http://{proxy.address}")
            script = cli.with_variables(DECUBE_TOKEN=token)
            broken = await asyncio.to_thread(script, *download, *address)
        assert broken.returncode == 7, broken.stderr
        assert "ended early" in broken.stderr
        assert f"`decube snapshots verify {name}` checks the snapshot for damage" in broken.stderr
        done = await asyncio.to_thread(cli, *download)
        assert done.returncode == 0, done.stderr


def test_a_list_reports_the_number_of_damaged_manifests(
    cli: InnerCli, running: NodeProcess
) -> None:
    name = create_snapshot(cli)
    (running.directory / "data" / "snapshots" / name / "manifest.json").write_text("{")
    done = cli("snapshots", "list", "-o", "json")
    assert done.returncode == 0
    assert json.loads(done.stdout)["unreadable"] == 1
    assert done.stderr.startswith("decube: 1 snapshot could not be read and is not listed\n")
    assert cli("snapshots", "delete", "--yes", name).returncode == 0
    assert cli("snapshots", "list").stderr == ""


def test_without_a_terminal_delete_and_restore_require_yes(cli: InnerCli) -> None:
    name = create_snapshot(cli)
    for command in (["snapshots", "delete", name], ["snapshots", "restore", name]):
        done = cli(*command, typed="y\n")
        assert (done.returncode, done.stdout) == (2, "")
        assert done.stderr.startswith("decube: --yes is required to "), done.stderr
    assert cli("snapshots", "get", name).returncode == 0


@pytest.mark.parametrize("typed", ["n\n", "\n", "\x04", "y\n"])
def test_on_a_terminal_delete_asks_for_confirmation(cli: InnerCli, typed: str) -> None:
    name = create_snapshot(cli)
    code, shown = cli.on_a_terminal("snapshots", "delete", name, typed=typed)
    assert f"This will delete {name} at {cli.environment['DECUBE_ADDRESS']}." in shown
    done = cli("snapshots", "get", name)
    if typed == "y\n":
        assert (code, done.returncode) == (0, 3)
    else:
        assert (code, done.returncode) == (2, 0)
        assert "not confirmed: nothing was changed" in shown


@pytest.mark.parametrize("into", ["data-dir", "to-endpoint"])
def test_a_damaged_newest_snapshot_is_an_error_and_is_not_skipped(
    cli: InnerCli, running: NodeProcess, tmp_path: Path, into: str
) -> None:
    older, newest = create_snapshot(cli), create_snapshot(cli)
    shutil.copytree(running.directory / "data" / "snapshots", tmp_path / "snapshots")
    (tmp_path / "snapshots" / newest / "manifest.json").write_text("{")
    target = (f"--{into}", str(tmp_path / "new") if into == "data-dir" else "127.0.0.1:9")
    done = cli("snapshots", "restore", "--from", str(tmp_path), *target)
    assert done.returncode == 12, done.stderr
    assert f"the manifest of snapshot {newest} is damaged" in done.stderr
    assert f"--from {tmp_path}/{older}" in done.stderr
    assert not (tmp_path / "new").exists()
    into_new = ("--data-dir", str(tmp_path / "new"))
    assert cli("snapshots", "restore", "--from", f"{tmp_path}/{older}", *into_new).returncode == 0


def test_a_restore_skips_unfinished_snapshots_and_ignores_older_damage(
    cli: InnerCli, running: NodeProcess, tmp_path: Path
) -> None:
    names = [create_snapshot(cli) for _ in range(3)]
    snapshots = tmp_path / "snapshots"
    for name in names:
        shutil.copytree(running.directory / "data" / "snapshots" / name, snapshots / name)
    (snapshots / names[0] / "manifest.json").write_text("{")
    (snapshots / names[2] / "manifest.json").unlink()
    restore = ("snapshots", "restore", "-o", "json", "--data-dir", str(tmp_path / "new"))
    done = cli(*restore, "--from", str(tmp_path))
    assert (done.returncode, json.loads(done.stdout)["snapshot"]) == (0, names[1]), done.stderr


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP, signal.SIGKILL])
def test_a_terminated_restore_leaves_no_usable_data_directory(
    on_server: InnerCli, tmp_path: Path, number: signal.Signals
) -> None:
    """It left a complete store, without the revocations of newer snapshots."""
    with NodeProcess(tmp_path) as node:
        node.ensure_started()
        cli = as_owner(node, reason="it prepares the files that the restore reads")
        for user in ("ada", "bob"):
            assert cli("access", "tokens", "create", user).returncode == 0
            cli("snapshots", "create", user)
    source = tmp_path / "data" / "ada"
    # The restore reads this pipe for each snapshot that it opens.
    pipe, new = tmp_path / "identity", tmp_path / "new"
    os.mkfifo(pipe)
    arguments = (f"--from={source}", f"--data-dir={new}", f"--identity-file={pipe}")
    with on_server.start("snapshots", "restore", *arguments) as restore:
        pipe.write_text(str(pyrage.x25519.Identity.generate()))
        wait_until(lambda: any(path.is_file() for path in new.rglob("*")), "it writes the store")
        with pipe.open("w"):
            restore.send_signal(number)
        restore.wait(WAIT_S_MAX)
    if number is signal.SIGKILL:
        with pytest.raises(StartFailure, match="has not finished"), DataDirectory(new):
            pass
    else:
        assert not new.exists()


def test_an_archive_can_be_downloaded_and_uploaded(cli: InnerCli, tmp_path: Path) -> None:
    name = create_snapshot(cli)
    file = tmp_path / "backup.tar"
    done = cli("snapshots", "download", name, str(file))
    assert done.stdout == f"snapshot/{name} downloaded to {file}\n"
    assert cli("snapshots", "download", name, str(file)).returncode == 4
    assert cli("snapshots", "upload", str(file)).returncode == 4
    cli("snapshots", "delete", "--yes", name)
    done = cli("snapshots", "upload", str(file))
    assert (done.returncode, done.stdout) == (0, f"snapshot/{name} uploaded\n"), done.stderr
    assert cli("snapshots", "verify", name).returncode == 0
    absent = cli("snapshots", "upload", str(tmp_path / "absent"))
    assert (absent.returncode, "no such file" in absent.stderr) == (2, True)
    file.write_bytes(b"no archive" * 100)
    done = cli("snapshots", "upload", str(file))
    assert done.returncode == 2
    assert "is not the archive of a snapshot" in done.stderr
    assert list(tmp_path.iterdir()) == [file]


@pytest.mark.parametrize("target", [".", "pipe", "pipe/backup.tar", "x" * 300], ids=len)
def test_a_download_needs_a_regular_file(
    cli: InnerCli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, target: str
) -> None:
    """With `--force`, a file replaced a pipe or a device. The others ended with a traceback."""
    monkeypatch.chdir(tmp_path)
    os.mkfifo("pipe")
    done = cli("snapshots", "download", create_snapshot(cli), target, "--force")
    assert done.returncode == 2, done.stderr
    assert f"cannot write {target}" in done.stderr
    assert [path.is_fifo() for path in tmp_path.iterdir()] == [True]


def test_a_restore_into_etcd_requires_an_empty_store(
    on_server: InnerCli, node: NodeProcess, fresh_etcd: Callable[[], str]
) -> None:
    node.ensure_started()
    cli = as_owner(node, reason="with access control, the restore adds a key of its own")
    cli("pods", "create", "moved")
    location = f"{node.directory / 'data'}/{create_snapshot(cli)}"
    endpoint = fresh_etcd()
    fill = ("snapshots", "restore", "--from", location, "--to-endpoint", endpoint)
    # Nothing said that nodes miss changes, and fencing tokens fall, at a lower revision.
    assert "--bump-revision 1000" in on_server(*fill, "--dry-run").stderr
    done = on_server(*fill, "-o", "json")
    assert done.returncode == 0, done.stderr
    found = on_server("kv", "get", "--prefix", "/", "--count-only", "--endpoints", endpoint).stdout
    assert json.loads(done.stdout)["keys"] == int(found) >= 1
    pod = ("kv", "get", "/decube/pods/default/moved", "--endpoints", endpoint)
    assert on_server(*pod).stdout.startswith("/decube/pods/default/moved\n")
    for again in (on_server(*fill), on_server(*fill, "--dry-run")):
        assert again.returncode == 5
        assert "the store is not empty" in again.stderr


def test_a_server_rejects_a_partly_restored_etcd(
    cli: InnerCli, fresh_etcd: Callable[[], str], tmp_path: Path
) -> None:
    """It served a part of the objects, without access control, which is restored last."""
    endpoint = fresh_etcd()
    cli("kv", "put", "/decube/restore-in-progress", "{}", "--endpoints", endpoint)
    ports = ("--rest-address", "127.0.0.1:0", "--grpc-address", "127.0.0.1:0")
    done = Cli(reason="it starts a server")(
        "up", "--data-dir", str(tmp_path), "--endpoints", endpoint, *ports
    )
    assert done.returncode == 5
    assert "only a part of a snapshot" in done.stderr


def test_a_restore_keeps_the_owner_and_a_mount_point_of_the_data_directory(
    cli: InnerCli, on_server: InnerCli, running: NodeProcess, tmp_path: Path
) -> None:
    file, data, store = (tmp_path / name for name in ("config.yaml", "data", "store"))
    (data / "wal").mkdir(parents=True)
    os.chown(data, owner := os.geteuid() or 65534, -1)
    settings = f"node: {{data_dir: {data}}}\netcd: {{data_dir: {store}, wal_dir: {data}/wal}}"
    location = f"{running.directory / 'data'}/{create_snapshot(cli)}"
    restore = ("snapshots", "restore", "--from", location, "--config", str(file))
    file.write_text(f"{settings}\nstore: {{engine: memory}}")
    assert "engine memory does not read" in on_server(*restore).stderr
    file.write_text(settings)
    assert on_server(*restore, "--dry-run").returncode == 0
    assert list(data.rglob("*")) == [data / "wal"]
    assert on_server(*restore).returncode == 0
    assert {path.stat().st_uid for path in (store, *store.rglob("*"))} == {owner}


def test_a_restore_fills_the_directories_of_a_configuration_file(
    cli: InnerCli, on_server: InnerCli, running: NodeProcess, tmp_path: Path
) -> None:
    """It could not write to `etcd.data_dir`, so such a server did not start after it."""
    cli("pods", "create", "relocated")
    location = f"{running.directory / 'data'}/{create_snapshot(cli)}"
    file, data, store, log = (tmp_path / name for name in ("config.yaml", "data", "store", "wal"))
    file.write_text(f"node: {{data_dir: {data}}}\netcd: {{data_dir: {store}, wal_dir: {log}}}")
    restore = ("snapshots", "restore", "--from", location, "--config", str(file))
    assert on_server(*restore, "--dry-run").returncode == 0
    assert list(tmp_path.iterdir()) == [file]
    assert on_server(*restore).returncode == 0
    shutil.move(data, tmp_path / "kept")
    assert f"{store} is not empty" in on_server(*restore).stderr
    (tmp_path / "kept").rename(data)
    with NodeProcess(tmp_path, DECUBE_CONFIG=str(file)) as server:
        server.ensure_started()
        logged_in(server, "view").succeed("pods", "get", "relocated")
    shared = tmp_path / "shared"
    file.write_text(f"node: {{data_dir: {shared}}}\netcd: {{data_dir: {shared}}}")
    assert on_server(*restore).returncode == 0


@pytest.mark.parametrize(
    ("arguments", "code", "message"),
    [
        ((), 2, "name a snapshot to restore"),
        ((ABSENT, "--yes"), 3, f"there is no snapshot {ABSENT}"),
        (("--data-dir", "new"), 2, "--from LOCATION is required"),
        ((ABSENT, "--ignore-later"), 2, "in place does not take --ignore-later"),
        ((ABSENT, "--end-tokens"), 2, "in place does not take --end-tokens"),
        ((ABSENT, "--identity-file", "key"), 2, "snapshot.encryption.identity_file"),
        (("--from", "old"), 2, "either --data-dir or --to-endpoint"),
        ((ABSENT, "--from", "/usr", "--data-dir", "n"), 3, f"there is no snapshot {ABSENT}"),
        (("--from", "old", "--data-dir", "new", "--to-revision", "7"), 2, "needs --log-dir"),
        (("--from", "old", "--data-dir", "new", "--log-dir", "l"), 2, "--log-dir goes with"),
        (("--from", "old", "--data-dir", "new", "--to-revision", "-5"), 2, "revisions start at 1"),
        (
            ("--from", "old", "--data-dir", "new", "--log-dir", "l", "--to-revision", "0"),
            2,
            "--to-revision 0 is not a revision",
        ),
        (("--from", "/usr", "--data-dir", "new"), 3, "there is no snapshot in /usr\n"),
        ((f"--from=/usr/{ABSENT}", "--data-dir", "new"), 3, f"there is no snapshot {ABSENT}"),
        (("--from", "/nope", "--data-dir", "new"), 2, "the directory /nope does not exist\n"),
        (
            (f"--from=/nope/{ABSENT}", "--data-dir", "new"),
            2,
            "the directory /nope does not exist\n",
        ),
        (("--from", "~no-such-user", "--data-dir", "new"), 2, "/~no-such-user does not exist"),
        (("--from", "s3://[bucket]", "--data-dir", "new"), 2, "neither a directory nor s3://"),
        (("--from", "ftp://x", "--data-dir", "new"), 2, "neither a directory nor s3://"),
        (("--from", "s3://", "--data-dir", "new"), 2, "neither a directory nor s3://"),
        (
            ("--from", "/usr", "--data-dir", "n", "--log-dir", "l", "--to-time", "today"),
            2,
            "is not a time with a time zone",
        ),
    ],
)
def test_restore_reports_invalid_arguments_and_missing_snapshots(
    cli: InnerCli, arguments: tuple[str, ...], code: int, message: str
) -> None:
    done = cli("snapshots", "restore", *arguments)
    assert done.returncode == code, done.stderr
    assert message in done.stderr


@pytest.mark.parametrize(
    ("location", "message"),
    [
        ("/proc/no-such", "cannot create the directory /proc/no-such: no such file or directory"),
        ("s3://backups", "no response from 127.0.0.1:9: connection refused"),
    ],
)
def test_a_failed_snapshot_reports_the_cause(tmp_path: Path, location: str, message: str) -> None:
    node = NodeProcess(
        tmp_path,
        DECUBE_SNAPSHOT_LOCATION=location,
        DECUBE_SNAPSHOT_ENABLED="false",
        **UNREACHABLE_S3,
    )
    with node:
        node.ensure_started()
        turn_on_access_control(node)
        done = logged_in(node, "edit")("snapshots", "create")
    assert done.returncode == 7, done.stderr
    assert message in done.stderr
    assert "is the server running?" not in done.stderr


def test_a_missing_library_is_reported_with_the_command_that_installs_it(tmp_path: Path) -> None:
    (tmp_path / "obstore.py").write_text("raise ImportError")
    cli = Cli({"PYTHONPATH": str(tmp_path)}, reason="`restore --from` needs no server")
    done = cli("snapshots", "restore", "--from", "s3://backups", "--data-dir", str(tmp_path / "n"))
    assert done.returncode == 2
    assert "pip install obstore" in done.stderr
