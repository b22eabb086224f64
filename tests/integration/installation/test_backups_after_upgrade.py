"""Machines of the real release 0.7.0, which had no default backups, change to this one and back."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.clouds.s3 import BUCKET, s3_server
from tests.support.installation import workloads
from tests.support.installation.cluster import (
    import_image,
    install,
    wait_for,
    wait_until_healthy,
)
from tests.support.installation.machines import Lab
from tests.support.installation.released import build_released
from tests.support.installation.upgrades import pack_release, run_upgrade, upgrade
from tests.support.nodes.images import Image
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.installation.machines import Machine
    from tests.support.installation.release import Release

pytestmark = [pytest.mark.slow, pytest.mark.requires("root"), pytest.mark.timeout(3600)]

COMMIT = "148d583ca"
LOCATION = f"s3://{BUCKET}/prod"
IMAGES = "/var/lib/decube/images"
NEWS = "are now backed up daily"


def start_database(server: Machine, namespace: str) -> None:
    item = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}
    server.run("decube apply -f -", json.dumps(item))
    server.run(f"decube apply -n {namespace} -f -", workloads.DATABASE)
    wait_for(server, f"decube rollout status statefulset/db -n {namespace}")


def run_backups(server: Machine, arguments: str) -> Any:  # noqa: ANN401 - decoded JSON
    return json.loads(wait_for(server, f"decube backups {arguments} -o json"))


def crons(server: Machine) -> dict[str, str]:
    schedules = run_backups(server, "schedule -A")["schedules"]
    return {schedule["namespace"]: schedule["spec"]["cron"] for schedule in schedules}


def wait_for_backup(server: Machine, namespace: str, *, copies: int = 0) -> dict[str, Any]:
    """Return the newest backup that has succeeded, once it has enough copies."""

    def find() -> list[dict[str, Any]]:
        backups = run_backups(server, f"list -n {namespace}")["backups"]
        return [b for b in backups if b["phase"] == "Succeeded" and len(b["copies"]) >= copies]

    wait_until(lambda: bool(find()), f"a backup of {namespace}", 600)
    return find()[0]


def test_a_schedule_and_a_bucket_keep_working(tmp_path: Path, release: Release) -> None:
    with Lab(tmp_path) as lab, lab.switch.entered(), s3_server(lab.switch.address) as bucket:
        old, server = build_released(COMMIT, lab.media), lab.add()
        release.share(lab)
        variables = "".join(f"{name}={value}\n" for name, value in bucket.environment.items())
        server.run("mkdir -p /etc/decube; umask 077; cat > /etc/decube/environment", variables)
        install(server, f"/media/{old.directory.name}", f"--set snapshot.location={LOCATION}")
        import_image(lab, server)
        for namespace in ("shop", "wiki"):
            start_database(server, namespace)
        run_backups(server, "schedule @weekly -n shop")
        before = run_backups(server, "create -n shop")["id"]

        assert upgrade(server, release)["outcome"] == "succeeded"
        assert NEWS in server.run("decube status")
        assert NEWS in server.run("decube upgrade")
        assert crons(server) == {"": "0 3 * * *", "shop": "@weekly"}
        assert wait_for_backup(server, "wiki")["location"] == LOCATION
        assert wait_for_backup(server, "shop")["id"] == before
        server.run("decube backups verify -n shop")
        assert "no copy" not in server.run("decube status")
        snapshot = wait_for(server, "decube snapshots create -o name").strip().rpartition("/")[2]
        chunk = bucket.client().get_object(Bucket=BUCKET, Key=f"prod/snapshots/{snapshot}/chunk-0")
        assert chunk["Body"].read().startswith(b"age-encryption.org")

        assert run_upgrade(server, "decube upgrade --rollback")["outcome"] == "succeeded"
        assert "0.7.0" in server.run("decube --version")
        assert crons(server)["shop"] == "@weekly"
        server.run("decube backups restore -n wiki --volume data-db-0 --to-volume old")
        server.run("decube backups create -n wiki")
        wait_for(server, "decube snapshots create after")
        server.run("decube snapshots verify after")


def test_a_cluster_gets_backups_and_copies_and_retires_without_loss(
    tmp_path: Path, release: Release
) -> None:
    with Lab(tmp_path) as lab:
        program = f"/media/{build_released(COMMIT, lab.media).directory.name}"
        first, *others = machines = [lab.add() for _ in range(3)]
        first.run(f"{program}/bin/decube upgrade --create-key /root/admin.key")
        join = install(first, program, "--trust-key /root/admin.key.pub")["join"]
        for machine in others:
            machine.run(f"{program}/bin/{join['server_command']}")
        wait_until_healthy(machines)
        import_image(lab, *machines)
        start_database(first, "shop")

        release.share(lab)
        archive = pack_release(release._replace(directory=lab.media / release.directory.name))
        command = f"decube upgrade {archive} --all --sign-key /root/admin.key 2>&1"
        assert NEWS in first.run(command, timeout_s=2400)
        backup = wait_for_backup(first, "shop", copies=1)

        by_name = {machine.name: machine for machine in machines}
        origin, holder = by_name.pop(backup["server"]), by_name.pop(backup["copies"][0])
        (third,) = by_name.values()
        wait_until(lambda: "no copy" not in third.run("decube status"), "all has a copy")
        (lab.media / "app.tar").write_bytes(Image().archive("app"))
        origin.run("decube images push /media/app.tar --name app -n shop")
        holder.run("systemctl stop decube-agent")
        for machine in (holder, third):
            machine.run(f"chmod u-w {IMAGES}; rm -r {IMAGES}/*")
        retire = f"decube nodes retire {origin.name} --now"
        assert "image shop/app" in wait_for(third, f"{retire} --dry-run", backup["id"])
        assert "has the only copy of image shop/app" in third.attempt(f"{retire} --yes").stderr
        third.run(f"chmod u+w {IMAGES}; {retire} --yes")
        assert third.run(f"find {IMAGES} -type f")
        origin.cut_power()
        wait_for(third, f"decube backups verify {backup['id']} -n shop")
