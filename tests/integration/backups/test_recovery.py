"""The leader's recovery of a restored store. tests/integration/installation has it with volumes."""

from __future__ import annotations

import asyncio
import json
import shutil
from datetime import datetime
from typing import TYPE_CHECKING, Any

from tests.integration.backups.test_images import deploy, deployed, push, ready
from tests.integration.backups.test_servers import SECRET
from tests.support.cli import Cli
from tests.support.orchestrator.backups import Backups, restic_on_path
from tests.support.orchestrator.image_archives import Images
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import logged_in
from tests.support.waiting import wait_until

from decube.backups.recovery.preparation import prepare_recovery
from decube.backups.recovery.types import RECOVERY_PATH, Recovery
from decube.backups.types import BACKUPS_PATH
from decube.config.settings import Settings
from decube.daemon.backends.stores import open_embedded
from decube.kit.clock import SystemClock

if TYPE_CHECKING:
    from pathlib import Path

PATH = BACKUPS_PATH + RECOVERY_PATH


def restore_store(source: Path, data: Path) -> None:
    """Do what `install --restore` does before the server starts."""
    options = ("--from", str(source), "--data-dir", str(data), "-o", "json")
    cli = Cli({"DECUBE_CLUSTER_SECRET": SECRET}, reason="it writes the data directory of a server")
    result = json.loads(cli.succeed("snapshots", "restore", *options))
    recovery = Recovery(
        created_at=SystemClock().now(),
        snapshot=result["snapshot"],
        snapshot_at=datetime.fromisoformat(result["created_at"]),
        node="new",
        host="127.0.0.1",
    )

    async def prepare() -> None:
        store = await open_embedded(Settings(), data)
        await prepare_recovery(store, recovery)
        await store.close()

    asyncio.run(prepare())


def test_images_and_newer_backups_come_back_before_any_backup_runs(tmp_path: Path) -> None:
    """`install --restore` restored no image, and nothing that was younger than the snapshot."""
    (location := tmp_path / "location").mkdir()
    settings = {"DECUBE_SNAPSHOT_LOCATION": str(location), "DECUBE_CLUSTER_SECRET": SECRET}
    for name in ("old", "new"):
        (tmp_path / name).mkdir()
    with restic_on_path(tmp_path):
        with Orchestrator(tmp_path / "old", **settings) as old:
            old.ensure_started()
            for namespace in ("shop", "gone"):
                old.kubectl("create", "namespace", namespace)
            hidden = push(old, "shop", "hidden", b"only a Secret names it")
            old.kubectl("-nshop", "create", "secret", "generic", "s", f"--from-literal=i={hidden}")
            assert "Secret s" in Images(old).error("remove", hidden, "-n", "shop", "--yes")
            push(old, "shop", "next", b"replaced before any use")
            spare = push(old, "shop", "next", b"it may be deployed before the next backup")
            assert Backups(old, "shop").run("create")["images"] == 2
            assert Backups(old, "gone").run("create")["images"] == 0
            old.kubectl("delete", "namespace", "gone")
            created = logged_in(old, "edit").succeed("snapshots", "create", "-o", "json")
            old.kubectl("create", "namespace", "late")
            late = deploy(old, "late", b"late")
            Backups(old, "late").run("create")
        shutil.rmtree(tmp_path / "old")
        restore_store(location / json.loads(created)["id"], tmp_path / "new/data")
        with Orchestrator(tmp_path / "new", **settings) as new:
            new.ensure_started()

            def recovery() -> Any:  # noqa: ANN401 - decoded JSON
                return json.loads(new.kubectl("get", "--raw", PATH))

            held = Backups(new, "shop").run("create", "--no-wait")["id"]
            new.kubectl("create", "clusterrolebinding", "a", "--clusterrole=admin", "--user=a")
            start = ("create", "--raw", PATH, "-f", "-")
            assert "orbidden" in new.kubectl(*start, "--as=a", given="{}", is_ok=False)
            assert Backups(new, "shop").phases()[held] == "Pending"

            new.kubectl(*start, given="{}")
            wait_until(lambda: recovery()["phase"] != "Running", "the recovery has ended")
            assert recovery()["phase"] == "Succeeded", str(recovery()["gaps"])
            listed = json.loads(new.kubectl("get", "--raw", "/decube/v1/operations?kind=recovery"))
            whoami = new.kubectl("auth", "whoami", "-o=jsonpath={.status.userInfo.username}")
            assert [found["user"] for found in listed["operations"]] == [whoami]
            assert sorted(ready(new, "shop")) == [hidden, spare]
            assert ready(new, "late") == [deployed(new, "late")] == [late]
            new.kubectl("get", "namespace", "gone", is_ok=False)
            wait_until(lambda: Backups(new, "shop").phases()[held] == "Succeeded", "it is released")
