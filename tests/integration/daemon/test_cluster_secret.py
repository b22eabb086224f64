"""A snapshot and the one cluster secret restore everything; without the secret nothing starts."""

from __future__ import annotations

import asyncio
import json
import pwd
import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import Cli, InnerCli
from tests.support.orchestrator.server import Orchestrator
from tests.support.replication.replicas import Replicas
from tests.support.users import logged_in
from tests.support.waiting import WAIT_S_MAX, wait_until
from tools.servers import DECUBE

from decube.config.secret_file import SecretLines
from decube.keyring import row as rows
from decube.keyring.sources import IDENTITY_FILE, SECRET_FILE, read_secret_lines, write_secrets
from decube.kit.exit_codes import ExitCode
from decube.store.embedded import EmbeddedOptions, EmbeddedStore
from decube.store.types import Delete, KeyRange, Txn

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tools.servers import NodeProcess

DENIED = 11
IDENTITY = "i" * 40
JOB = {"name": "j", "command": ["true"], "env_vars": {"secrets": [{"name": "KEY"}]}}


def server_in(directory: Path, **settings: str) -> Orchestrator:
    directory.mkdir(exist_ok=True)
    return Orchestrator(directory, DECUBE_SNAPSHOT_ENABLED="false", **settings)


def run(
    server: NodeProcess, *arguments: str, code: int = 0, typed: str = "", role: str = ""
) -> str:
    """Run a command as a user with a role, or else as the owner, and return all its output."""
    environment = {
        "DECUBE_ADDRESS": server.rest_address,
        "DECUBE_NODE_DATA_DIR": str(server.directory / "data"),
    }
    owner = InnerCli(environment, reason="it works on the files of the server, or prepares them")
    done = (logged_in(server, role) if role else owner)(*arguments, typed=typed)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def restore(server: NodeProcess, location: Path, *options: str, code: int = 0) -> str:
    target = ("--data-dir", str(server.directory / "data"))
    return run(
        server, "snapshots", "restore", "--from", str(location), *target, *options, code=code
    )


def failed_start(server: NodeProcess) -> str:
    server.start()
    assert server.running.wait(WAIT_S_MAX) == ExitCode.SECRET_MISSING, server.last_output()
    server.kill()
    return server.last_output()


def password(server: Orchestrator) -> str:
    template = "{{.data.password | base64decode}}"
    return server.kubectl("get", "secret", "db", "-o", f"go-template={template}")


def set_job_secret(server: NodeProcess, role: str = "") -> None:
    run(server, "jobs", "create", "-f", "-", typed=json.dumps(JOB), role=role)
    run(server, "jobs", "secrets", "set", "j", "KEY", typed="battery", role=role)


def secret_id(server: NodeProcess) -> str:
    return rows.secret_id(read_secret_lines(server.directory / "data" / SECRET_FILE).confirmed[0])


@pytest.fixture(scope="module")
def lost(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    """Return a stopped server that had secrets, with a snapshot in `backups` next to it."""
    directory = tmp_path_factory.mktemp("lost")
    (directory / "identity").write_text(IDENTITY)
    with server_in(
        directory,
        DECUBE_SNAPSHOT_LOCATION=str(directory / "backups"),
        DECUBE_ORCHESTRATOR_SECRET_KEY_FILE=str(directory / "identity"),
    ) as server:
        server.ensure_started()
        assert SECRET_FILE in server.log.read_text(), "the first start names the secret"
        server.kubectl("create", "secret", "generic", "db", "--from-literal=password=horse")
        set_job_secret(server)
        assert secret_id(server) in run(server, "snapshots", "create", "backup", role="edit")
        assert server.stop() == 0
        yield server


def test_without_the_secret_nothing_is_restored_or_started(
    lost: Orchestrator, tmp_path: Path
) -> None:
    """The restored server created a new key, reported healthy, and could not read its Secrets."""
    backups = lost.directory / "backups"
    with server_in(tmp_path, DECUBE_SNAPSHOT_LOCATION=str(backups)) as new:
        assert secret_id(lost) in restore(new, backups, code=DENIED)
        assert not (tmp_path / "data").exists()
        assert f"of a cluster with the secret {secret_id(lost)}" in failed_start(new)


def test_a_named_file_is_the_only_one_that_counts(lost: Orchestrator, tmp_path: Path) -> None:
    """A drill succeeded with a wrong file, because the right one was next to the snapshots."""
    shutil.copytree(lost.directory / "backups", tmp_path / "old")
    (tmp_path / "old" / SECRET_FILE).write_text(run(lost, "cluster-secret", "show"))
    (tmp_path / "wrong").write_text("x" * 40)
    with server_in(tmp_path) as new:
        restore(new, tmp_path / "old", "--secret-file", str(tmp_path / "wrong"), code=DENIED)
        assert "rotation" not in restore(new, tmp_path / "old")


@pytest.mark.parametrize("form", ["Production\n{}", "Production\nPassword: {}", "name,{}"])
def test_a_restore_keeps_the_secret_of_its_snapshot(
    lost: Orchestrator, tmp_path: Path, form: str
) -> None:
    """A title above the saved secret silently became the secret of all later snapshots."""
    saved = tmp_path / "saved"
    saved.write_text(form.format(run(lost, "cluster-secret", "show")))
    with server_in(tmp_path) as new:
        assert "rotation" not in restore(
            new, lost.directory / "backups", "--secret-file", str(saved)
        )
        assert secret_id(new) == secret_id(lost)


def test_the_saved_copy_opens_the_snapshots_of_all_secrets(tmp_path: Path) -> None:
    """After a rotation, `show > FILE` overwrote the secret that older snapshots need."""
    backups, saved, shown = tmp_path / "backups", tmp_path / "saved", tmp_path / "shown"
    with server_in(tmp_path / "old", DECUBE_SNAPSHOT_LOCATION=str(backups)) as old:
        old.ensure_started()
        run(old, "snapshots", "create", "before", role="edit")
        run(old, "cluster-secret", "save", str(saved), role="cluster-admin")
        first = secret_id(old)
        run(old, "cluster-secret", "rotate")
        run(old, "snapshots", "create", "after", role="edit")
        with shown.open("w") as output:
            command = [DECUBE, "cluster-secret", "show", "--data-dir", old.directory / "data"]
            subprocess.run(command, stdout=output, check=True, timeout=WAIT_S_MAX)
        # As after the last round of a rotation in the settings.
        file = old.directory / "data" / SECRET_FILE
        write_secrets(file, SecretLines(read_secret_lines(file).confirmed[:1]))
        run(old, "cluster-secret", "save", str(saved), role="cluster-admin")
    assert saved.stat().st_mode & 0o777 == 0o600
    assert read_secret_lines(saved) == read_secret_lines(shown)
    for name, secret in (("before", first), ("after", secret_id(old))):
        with server_in(tmp_path / name) as new:
            said = restore(new, backups / name, "--secret-file", str(saved))
            assert secret_id(new) == secret
            assert ("undoes the rotation" in said) == (name == "before")
    write_secrets(saved, SecretLines(read_secret_lines(saved).confirmed[1:]))
    with server_in(tmp_path / "unaware") as new:
        said = restore(new, backups / "before", "--secret-file", str(saved))
        assert f"undoes the rotation to the cluster secret {secret_id(old)}" in said


def test_a_server_starts_only_with_the_secret_of_its_store(
    lost: Orchestrator, tmp_path: Path
) -> None:
    """Set cluster.secret_file."""
    kept = tmp_path / "kept.txt"
    kept.write_text(run(lost, "cluster-secret", "show"), encoding="utf-16", newline="\r\n")
    with server_in(tmp_path) as new:
        restore(new, lost.directory / "backups", "--secret-file", str(kept))
        (tmp_path / "data" / SECRET_FILE).unlink()
        assert f"needs the cluster secret with the id {secret_id(lost)}" in failed_start(new)
        new.environment = {**new.environment, "DECUBE_CLUSTER_SECRET_FILE": str(kept)}
        new.ensure_started()
        assert password(new) == "horse"


def test_a_lost_secret_is_given_up_explicitly(lost: Orchestrator, tmp_path: Path) -> None:
    """Set cluster.lost_secret, and restore with the same option."""
    titles = ("Secret default/db", "secret KEY of job j")
    with server_in(tmp_path / "restored") as restored:
        listed = restore(restored, lost.directory / "backups", "--lost-secret", secret_id(lost))
        assert all(f"lost: {title}" in listed for title in titles)
    with server_in(tmp_path / "copied") as copied:
        shutil.copytree(lost.directory / "data" / "etcd", copied.directory / "data" / "etcd")
        copied.command += ["--lost-secret", secret_id(lost)]
        copied.ensure_started()
        assert all(title in copied.log.read_text() for title in titles)
        assert copied.kubectl("get", "secrets", "-o", "name") == ""
        assert "j" in run(copied, "jobs", "list", "-o", "name")
        copied.kubectl("create", "secret", "generic", "db", "--from-literal=password=new")
        assert password(copied) == "new"


def test_restores_in_place_keep_the_keys(lost: Orchestrator, tmp_path: Path) -> None:
    """A snapshot of another cluster needs its secret; one from before a rotation does not."""
    file = tmp_path / "data" / SECRET_FILE
    shutil.copytree(lost.directory / "backups", tmp_path / "backups")
    with server_in(tmp_path, DECUBE_SNAPSHOT_LOCATION=str(tmp_path / "backups")) as server:
        server.command += ["--lost-secret", secret_id(lost)]  # it is a new cluster
        server.ensure_started()
        server.kubectl("create", "secret", "generic", "db", "--from-literal=password=own")
        run(server, "snapshots", "create", "own", role="edit")
        for command in (("verify", "backup"), ("restore", "backup", "--yes")):
            assert secret_id(lost) in run(server, "snapshots", *command, code=DENIED, role="admin")
        assert password(server) == "own"

        file.write_text(file.read_text() + run(lost, "cluster-secret", "show"))
        run(server, "snapshots", "restore", "backup", "--yes", role="admin")
        wait_until(lambda: password(server) == "horse", "the Secret of the other cluster is there")

        before = secret_id(server)
        run(server, "cluster-secret", "rotate")
        # The server looks at its file only once a second, so this needed the old secret.
        assert secret_id(server) in run(server, "snapshots", "create", "rotated", role="edit")
        file.write_text(run(server, "cluster-secret", "show"))
        assert before in run(server, "snapshots", "verify", "own", role="edit")
        run(server, "snapshots", "restore", "own", "--yes", role="admin")
        server.kill()
        server.ensure_started()
        assert password(server) == "own"


async def without_keyring(data: Path) -> None:
    options = EmbeddedOptions(log_dir=data / "etcd" / "wal", checkpoint_dir=data / "etcd")
    store = await EmbeddedStore.open(options)
    secrets_of_jobs = KeyRange.prefix(b"/decube/job-secrets/")
    await store.txn(Txn(success=(Delete(KeyRange(rows.KEY)), Delete(secrets_of_jobs))))
    await store.close()


def test_data_from_before_the_keyring_needs_its_key_file(
    lost: Orchestrator, tmp_path: Path
) -> None:
    data = tmp_path / "data"
    shutil.copytree(lost.directory / "data" / "etcd", data / "etcd")
    asyncio.run(without_keyring(data))
    with server_in(tmp_path) as server:
        assert f"(Secret default/db) that need {IDENTITY_FILE}" in failed_start(server)
        (data / IDENTITY_FILE).parent.mkdir(exist_ok=True)
        (data / IDENTITY_FILE).write_text(IDENTITY)
        server.ensure_started()
        assert password(server) == "horse"
        ca = "kubernetes/ca.crt"
        assert (data / ca).read_text() == (lost.directory / "data" / ca).read_text()


async def test_a_standby_needs_the_secret_once_the_store_has_a_keyring(tmp_path: Path) -> None:
    """A standby without the key replicated, was promoted, and could not read the secrets."""
    async with Replicas(tmp_path) as replicas:
        primary, standby = replicas["a"], replicas["b"]
        file = primary.directory / "data" / SECRET_FILE
        await replicas.turn_on_access_control()
        admin = await replicas.log_in("b", "admin")
        await asyncio.to_thread(set_job_secret, primary, "admin")
        code = await asyncio.to_thread(standby.running.wait, WAIT_S_MAX)
        assert code == ExitCode.SECRET_MISSING
        assert secret_id(primary) in standby.last_output()
        standby.kill()
        shutil.copy(file, standby.directory / "data")
        await replicas.start("b")

        def rotate_and_promote() -> None:
            wait_until(lambda: admin("jobs", "list").returncode == 0, "it accepts logins again")
            run(primary, "cluster-secret", "rotate")
            standby.wait_until_written(standby.log, "the keyring is not usable")
            primary.kill()
            assert secret_id(primary) in run(
                standby, "replication", "promote", "--yes", code=DENIED, role="admin"
            )
            assert secret_id(primary) in run(standby, "health", code=7)
            shutil.copy(file, standby.directory / "data")
            run(standby, "replication", "promote", "--yes", role="admin")
            run(standby, "jobs", "secrets", "rotate", role="admin")

        await asyncio.to_thread(rotate_and_promote)


async def test_a_standby_that_starts_with_its_primary_has_the_same_ca(tmp_path: Path) -> None:
    replicas = Replicas(tmp_path)
    for node in replicas.nodes.values():
        node.command.append("--orchestrator")
        node.environment = {
            **node.environment,
            "DECUBE_CLUSTER_SECRET": IDENTITY,
            "DECUBE_ORCHESTRATOR_ADDRESS": "127.0.0.1:0",
        }
    async with replicas:
        first, second = (tmp_path / name / "data" / "kubernetes" / "ca.crt" for name in "ab")
        assert first.read_text() == second.read_text()


@pytest.mark.requires("root")
def test_root_follows_no_link_of_the_servers_user_to_its_own_files(tmp_path: Path) -> None:
    """A rotation rewrote whatever file the link named."""
    data, victim = tmp_path / "data", tmp_path / "victim"
    data.mkdir()
    victim.write_text(IDENTITY)
    (data / SECRET_FILE).symlink_to(victim)
    shutil.chown(data, "nobody")
    cli = Cli(reason="it rewrites the server's file")
    done = cli("cluster-secret", "rotate", "--data-dir", str(data))
    assert (done.returncode, victim.read_text()) == (DENIED, IDENTITY), done.stderr


@pytest.mark.requires("root")
@pytest.mark.parametrize("user", ["root", "nobody"])
def test_root_rotates_a_file_whose_owner_or_group_differs_from_its_directory(user: str) -> None:
    entry = pwd.getpwnam(user)
    with tempfile.TemporaryDirectory(dir="/tmp") as data:  # Only root can enter `tmp_path`.
        file = Path(data, SECRET_FILE)
        write_secrets(file, SecretLines((IDENTITY,)), owner=(entry.pw_uid, entry.pw_gid))
        shutil.chown(data, "nobody", 0)
        cli = Cli(reason="it rewrites the server's file")
        done = cli("cluster-secret", "rotate", "--data-dir", data)
        assert done.returncode == 0, done.stderr
        assert read_secret_lines(file).confirmed[1:] == (IDENTITY,)
        assert (file.stat().st_uid, file.stat().st_gid) == (entry.pw_uid, entry.pw_gid)
