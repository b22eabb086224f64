"""A real agent and restic back up and restore the volume of a running pod."""

from __future__ import annotations

import json
import os
import subprocess
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.alerts import add_mail_receiver, inbox, run
from tests.support.nodes.agent import Agent, Cluster, cluster_of_one
from tests.support.nodes.containerd import IMAGE, private_containerd
from tests.support.orchestrator.backups import Backups, restic_on_path
from tests.support.tools import require
from tests.support.users import as_owner, logged_in, with_token
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

PAUSE = {"before": "touch /data/paused", "after": "rm -f /data/paused"}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("cluster")
    with restic_on_path(directory), cluster_of_one(directory) as running:
        yield running


class Application:
    """A namespace with the pod `db`, which has the claim `data` at /data."""

    def __init__(self, cluster: Cluster, namespace: str) -> None:
        self.cluster, self.namespace = cluster, namespace
        self.backups = Backups(cluster, namespace)

    def start(self, **hooks: str) -> Application:
        self.cluster.kubectl("create", "namespace", self.namespace)
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        mounts = [{"name": "data", "mountPath": "/data"}]
        pod = {
            "containers": [{"name": "main", "image": IMAGE, "volumeMounts": mounts}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
            "terminationGracePeriodSeconds": 0,
            "automountServiceAccountToken": False,
        }
        wait_until(lambda: "default" in self.kubectl("get", "serviceaccounts"), "the account")
        for kind, name, spec in (("PersistentVolumeClaim", "data", claim), ("Pod", "db", pod)):
            metadata = {"name": name, "namespace": self.namespace}
            item = {"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec}
            (file := self.cluster.directory / "item.json").write_text(json.dumps(item))
            self.kubectl("create", "-f", str(file))
        self.annotate(**hooks)
        self.wait_until_ready()
        return self

    def kubectl(self, *arguments: str) -> str:
        return self.cluster.kubectl("-n", self.namespace, *arguments)

    def annotate(self, **values: str) -> None:
        pairs = [f"backups.decube.io/{name}={value}" for name, value in values.items()]
        if pairs:
            self.kubectl("annotate", "--overwrite", "pod/db", *pairs)

    def wait_until_ready(self) -> None:
        self.kubectl("wait", "--for=condition=Ready", "pod/db")

    def files(self, claim: str = "data") -> Path:
        volume = json.loads(self.kubectl("get", "pvc", claim, "-o", "json"))["spec"]["volumeName"]
        return self.cluster.agents[0].directory / "data" / "storage" / str(volume)

    def repository(self, name: str = "volumes") -> Path:
        return self.cluster.directory / "data" / "backups" / self.namespace / name


def fill(top: Path) -> None:
    (top / "sub [1]").mkdir(mode=0o750)
    (file := top / "sub [1]" / "file").write_text("one")
    os.chown(file, 1234, 5678)
    file.chmod(0o4640)
    os.setxattr(file, "user.colour", b"red")
    os.link(file, top / "hard")
    (top / "link").symlink_to(top.parents[2] / "static")  # outside the volume
    (top / "random").write_bytes(os.urandom(9 << 20))
    with (top / "sparse").open("wb") as sparse:
        sparse.seek(32 << 20)
        sparse.write(b"end")
    os.chown(top, 999, 999)
    top.chmod(0o700)


def describe(top: Path) -> dict[str, Any]:
    found = {}
    for path in (top, *top.rglob("*")):
        status, is_file = path.lstat(), path.is_file() and not path.is_symlink()
        content = (
            (hash(path.read_bytes()), os.listxattr(path), status.st_mtime_ns) if is_file else ()
        )
        link = path.readlink() if path.is_symlink() else None
        is_sparse = is_file and status.st_blocks * 512 < status.st_size // 2
        owner = status.st_mode, status.st_uid, status.st_gid, status.st_nlink
        found[str(path.relative_to(top))] = (owner, content, link, is_sparse)
    return found


def test_a_namespace_a_volume_and_files_come_back(cluster: Cluster, tmp_path: Path) -> None:
    shop = Application(cluster, "shop").start(**PAUSE)
    backups, files = shop.backups, shop.files()
    shop.kubectl("create", "secret", "generic", "password", "--from-literal=value=hunter2")
    fill(files)
    original = describe(files)
    backup = backups.run("create")
    assert (backup["phase"], backup["volumes"][0]["state"]) == ("Succeeded", "Saved")
    assert describe(files) == original
    assert backups.run("create")["volumes"][0]["added_bytes"] < 10_000
    assert "Saved" in backups.text("show", backup["id"])

    backups.run("restore", "--to-namespace", "copy")
    copy = Application(cluster, "copy")
    copy.backups.text("start")
    copy.wait_until_ready()
    restored = describe(copy.files())
    assert restored.pop("paused")  # It was saved between the hooks.
    assert restored == original
    assert "aHVudGVyMg==" in copy.kubectl("get", "secret", "password", "-o", "json")

    # A restore into its own namespace needs only `edit` there.
    owner = as_owner(cluster, reason="somebody has to create the token")
    owner.succeed("access", "grant", "edit", "--user", "developer", "-n", "shop")
    token = owner.succeed("access", "tokens", "create", "developer").strip()
    may_restore = ("access", "can-i", "create", "pods", "-n", "shop")
    wait_until(lambda: with_token(cluster, token)(*may_restore).returncode == 0, "the role applies")
    backups = Backups(cluster, "shop", token)
    (files / "sub [1]" / "file").write_text("two")
    path = ("restore", "--volume", "Data", "--path", "sub [1]/file")  # as Compose may name it
    assert "exists" in backups.error(*path)
    assert "link is a file or a link" in backups.error(*path, "--to-path", "link/created")
    backups.run(*path, "--to-path", "old/file")
    assert [(files / name / "file").read_text() for name in ("sub [1]", "old")] == ["two", "one"]
    assert "keeps its files" in backups.error("restore")
    assert "pod db uses the volume" in backups.error("restore", "--overwrite", "--yes")
    shop.kubectl("delete", "pod", "db")
    backups.run("restore", "--overwrite", "--yes")
    shop.wait_until_ready()
    assert shop.kubectl("exec", "db", "--", "cat", "/data/hard") == "one"
    assert not (files / "old").exists()
    user, access = logged_in(cluster, "edit"), ("-n", "shop")
    listing = ("volumes", "list", "--deleted", "-o", "name", *access)
    wait_until(lambda: user(*listing).stdout, "the replaced files can be undeleted")
    assert user("volumes", "undelete", "data", "--claim", "before", *access).returncode == 0
    assert (shop.files("before") / "old" / "file").read_text() == "one"
    shop.kubectl("delete", "pvc", "before")

    secret = cluster.directory / "data" / "cluster-secret.key"
    owner = as_owner(cluster, reason="it reads the cluster secret")
    password = owner("backups", "password", "shop", "--secret-file", str(secret)).stdout
    restic = (require("restic"), "--no-cache", "--no-lock", "-r", str(shop.repository()))
    dump = (*restic, "dump", backup["volumes"][0]["snapshot"], "/volume/hard")
    variables = {"RESTIC_PASSWORD": password.strip(), "TMPDIR": str(tmp_path)}
    assert subprocess.run(dump, env=variables, capture_output=True, check=True).stdout == b"one"


def test_a_failed_hook_is_no_success_and_the_pause_ends(cluster: Cluster) -> None:
    app = Application(cluster, "hooks").start(**PAUSE)
    app.annotate(before="touch /data/paused; echo no database; exit 3")
    backup = app.backups.run("create", is_ok=False)
    assert (backup["phase"], backup["volumes"][0]["state"]) == ("Partial", "Failed")
    assert "code 3: no database" in backup["errors"][0]
    assert not (app.files() / "paused").exists()
    assert "no complete backup" in app.backups.error("restore")
    assert "--allow-partial" in app.backups.error("restore", backup["id"])

    app.annotate(before="ln -s .. /data/copy", **{"from": "data/copy"})
    assert "no directory copy" in app.backups.error("create")
    app.annotate(before="rm /data/copy; mkdir /data/copy; echo dump >/data/copy/db")
    app.backups.run("create")
    app.backups.run("restore", "--volume", "data", "--to-volume", "other")
    assert [path.name for path in app.files("other").iterdir()] == ["db"]
    assert app.files("other").stat().st_mode == app.files().stat().st_mode


@pytest.mark.parametrize("victim", ["agent", pytest.param("server", marks=pytest.mark.slow)])
def test_a_kill_leaves_no_pause_and_no_lock(cluster: Cluster, victim: str) -> None:
    app = Application(cluster, f"killed-{victim}").start(**PAUSE)
    paused, agent = app.files() / "paused", cluster.agents[0]
    first = app.backups.run("create")["id"]
    app.annotate(before="touch /data/paused; test -e /data/go || sleep 600")
    killed = app.backups.run("create", "--no-wait")["id"]
    wait_until(paused.exists, "the pause")
    (paused.parent / "go").touch()
    if victim == "agent":
        agent.kill()
        agent.start()
        wait_until(lambda: not paused.exists(), "the end of the pause")
    else:
        cluster.kill()
        wait_until(lambda: not paused.exists(), "the end of the pause")
        cluster.ensure_started()
    expected = {first: "Succeeded", killed: "Partial" if victim == "agent" else "Succeeded"}
    wait_until(lambda: app.backups.phases() == expected, "the end of the backup")
    app.backups.text("delete", killed, "--yes")
    assert not list(app.repository().glob("locks/*"))
    app.backups.run("verify", first)


def test_damage_is_found_and_starts_no_pod(cluster: Cluster) -> None:
    app = Application(cluster, "damaged").start()
    (app.files() / "random").write_bytes(os.urandom(1 << 20))
    app.backups.run("create")
    pack = max(app.repository().glob("data/*/*"), key=lambda path: path.stat().st_size)
    content = pack.read_bytes()
    pack.write_bytes(content[:100] + bytes(100) + content[200:])
    assert "has failed" in app.backups.error("verify")
    assert "damaged" in app.backups.text("list")
    assert "has failed" in app.backups.error("restore", "--to-namespace", "half")
    half = Application(cluster, "half")
    assert "Pending" in half.kubectl("get", "pvc", "data")
    assert not half.kubectl("get", "pods", "-o", "name")
    assert not half.files().exists()

    pack.write_bytes(content)
    app.backups.run("restore", "--to-namespace", "half")
    assert (half.files() / "random").read_bytes() == (app.files() / "random").read_bytes()


@pytest.mark.slow  # a second cluster, and moto
def test_a_bucket_is_a_location(tmp_path: Path) -> None:
    from tests.support.clouds.s3 import BUCKET, s3_server  # noqa: PLC0415 - boto3 is large

    with (
        restic_on_path(tmp_path),
        private_containerd() as containerd,
        containerd.network.entered(),
        s3_server() as bucket,
        Cluster(
            tmp_path, DECUBE_SNAPSHOT_LOCATION=f"s3://{BUCKET}/prod", **bucket.environment
        ) as cluster,
    ):
        containerd.set_network(has_pods=False)
        cluster.ensure_started()
        cluster.agents.append(agent := Agent(cluster, containerd, "one", "127.0.0.1"))
        agent.start()
        try:
            app = Application(cluster, "shop").start()
            fill(app.files())
            backup = app.backups.run("create")["id"]
            app.backups.run("verify")
            app.backups.run("restore", "--volume", "data", "--to-volume", "copy")
            assert describe(app.files("copy")) == describe(app.files())
            app.backups.text("delete", backup, "--yes")
        finally:
            agent.stop()
        kinds = {key.split("/")[4] for key in bucket.object_keys() if "/backups/" in key}
        assert kinds <= {"config", "keys", "index"}


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_backups_and_receivers_of_alerts_stay_readable_after_all_keys_are_replaced(
    tmp_path: Path,
) -> None:
    with restic_on_path(tmp_path), cluster_of_one(tmp_path) as own, inbox() as mail:
        app = Application(own, "shop").start()
        (app.files() / "file").write_text("before")
        app.backups.run("create")
        add_mail_receiver(own, mail)

        run(own, "keyring", "rotate", "--all", "--ignore", "users")

        mail.mails.clear()
        run(own, "alerts", "test")
        assert mail.mails
        app.backups.run("restore", "--to-namespace", "copy")
        assert (Application(own, "copy").files() / "file").read_text() == "before"
        assert app.backups.run("create")["phase"] == "Succeeded"
