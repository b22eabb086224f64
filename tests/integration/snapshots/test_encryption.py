"""The cluster secret encrypts the snapshots in a bucket."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from tests.support.cli import InnerCli
from tests.support.clouds.s3 import BUCKET
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import logged_in
from tests.support.waiting import wait_until

from decube.keyring.row import secret_id

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.clouds.s3 import S3Server

URL = f"s3://{BUCKET}/prod"
OLD, NEW = "b7Qx1mZk9TtW4cVn2LpR8sHd6JfY3gEa", "Kd83nQ0zXw5LrT1vBm7YcH2pGs9EjU4f"


def test_the_secret_of_its_time_or_the_running_cluster_opens_a_snapshot(
    s3: S3Server, tmp_path: Path
) -> None:
    """Everything but Secrets was readable in the bucket, such as passwords in commands."""
    (file := tmp_path / "secret").write_text(OLD)
    settings = {
        "DECUBE_SNAPSHOT_LOCATION": URL,
        "DECUBE_SNAPSHOT_COMPRESSION": "false",
        "DECUBE_CLUSTER_SECRET_FILE": str(file),
    }
    with Orchestrator(tmp_path, **settings, **s3.environment) as server:
        server.ensure_started()
        cli = logged_in(server, "edit")

        def run(*arguments: str) -> dict[str, object]:
            done = cli("snapshots", *arguments, "-o", "json")
            assert done.returncode == 0, done.stderr
            return dict(json.loads(done.stdout))

        server.kubectl("create", "configmap", "settings", "--from-literal=password=hunter2")
        assert run("create", "before")["encryption"] == "age"
        for key in s3.object_keys():
            assert b"hunter2" not in s3.client().get_object(Bucket=BUCKET, Key=key)["Body"].read()

        file.write_text(f"{NEW}\n{OLD}\n")
        wait_until(lambda: run("create")["secret_id"] == secret_id(NEW), "the rotation")
        file.write_text(NEW)
    with Orchestrator(tmp_path, **settings, **s3.environment) as server:
        server.ensure_started()
        cli = logged_in(server, "edit")
        assert run("verify", "before")["image_checked"]

    cli = InnerCli(dict(s3.environment), reason="`restore --from` writes a new data directory")
    restore = ("restore", "--from", f"{URL}/before", "--data-dir", str(tmp_path / "new"))
    denied = cli("snapshots", *restore, "--secret-file", str(file), "--lost-secret", secret_id(OLD))
    assert denied.returncode == 11
    assert f"needs the cluster secret with the id {secret_id(OLD)}" in denied.stderr
    file.write_text(OLD)
    done = cli("snapshots", *restore, "--secret-file", str(file))
    assert done.returncode == 0, done.stderr
    assert "cannot read the revocations" not in done.stderr
