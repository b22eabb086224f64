"""`decube install` and `decube join` with the store in PostgreSQL, on machines with systemd."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
import yaml
from tests.support.installation import workloads
from tests.support.installation.cluster import (
    import_image,
    install,
    install_cluster,
    join,
    wait_for,
    wait_until_healthy,
)
from tests.support.installation.machines import Lab
from tests.support.installation.upgrades import derive_release, selected_release, upgrade
from tests.support.store.postgres import quick_postgres
from tools.postgres import PASSWORD

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.installation.release import Release

pytestmark = [pytest.mark.slow, pytest.mark.requires("root"), pytest.mark.timeout(1800)]

SETTINGS = "/etc/decube/config.yaml"
CONFIG = "--config /media/postgres.yaml"
REPORTS = """exec 2>&1; set +e; cd /tmp
decube status; decube status -o json; decube doctor; decube config show; decube config show -o json
decube install --dry-run; decube doctor --bundle --file bundle.tar.gz; tar -xOzf bundle.tar.gz
journalctl; cat /etc/systemd/system/decube*.service /proc/[0-9]*/cmdline | tr -d '\\0'"""


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    """Machines that reach a PostgreSQL, whose settings are in `CONFIG`."""
    with Lab(tmp_path) as lab, lab.switch.entered():
        postgres = quick_postgres()
        postgres.host = lab.switch.address
        with postgres:
            settings = {"store": {"backend": "postgres", "url": f"{postgres.url}?sslmode=disable"}}
            (lab.media / "postgres.yaml").write_text(json.dumps(settings))
            yield lab


def test_two_servers_are_installed_and_either_can_be_lost(lab: Lab, release: Release) -> None:
    source, first, second = release.share(lab), lab.add(), lab.add()
    closed = f"--set store.url=postgres://decube:{PASSWORD}@{lab.switch.address}:1/decube"
    rejected = first.attempt(f"{source}/bin/decube install {CONFIG} {closed}")
    assert "cannot connect to PostgreSQL" in rejected.stderr
    assert PASSWORD not in rejected.stderr

    token = install(first, source, CONFIG)["join"]["token"]
    assert "is_waiting" not in join(second, source, first, token=token)
    wait_until_healthy([first, second])
    assert install(first, source)["changed"] is False
    reports = second.attempt(REPORTS).stdout
    assert "store.backend" in reports
    assert '"backend": "postgres"' in reports
    assert PASSWORD not in reports

    second.run("decube cluster-secret save /root/secret.key")
    (lab.media / "secret.key").write_text(second.path("/root/secret.key").read_text())
    first.cut_power()
    import_image(lab, second)
    wait_for(second, "decube nodes retire m1 --yes")
    workloads.apply(second, workloads.DATABASE)
    assert workloads.fetch_service(second, "db").count("started") == 1

    # The database and the cluster secret are enough to continue without any of the servers.
    second.cut_power()
    third = lab.add()
    install(third, source, f"{CONFIG} --secret-file /media/secret.key")
    wait_until_healthy([third])
    assert "db" in third.run("decube get services")


def test_a_machine_that_was_installed_by_mistake_can_join(lab: Lab, release: Release) -> None:
    source, first, second = release.share(lab), lab.add(), lab.add()
    install(first, source, CONFIG)
    rejected = second.attempt(f"{source}/bin/decube install {CONFIG}")
    assert rejected.returncode
    assert "decube join" in rejected.stderr, rejected.stderr
    second.run("decube uninstall --purge --yes")
    join(second, source, first)
    wait_until_healthy([first, second])


def test_a_broken_upgrade_is_rolled_back(lab: Lab, release: Release) -> None:
    (server,) = install_cluster(lab, release.share(lab), 1, CONFIG)
    server.run("decube kv put colour blue")
    result = upgrade(server, derive_release(release, lab.media, 1, "server exits"))
    assert (result["outcome"], selected_release(server)) == ("rolled back", release.id), result
    assert "blue" in server.run("decube kv get colour")


def test_three_servers_move_from_etcd_and_are_upgraded(lab: Lab, release: Release) -> None:
    servers = first, *_ = install_cluster(lab, release.share(lab))
    import_image(lab, *servers)
    workloads.apply(first, workloads.DATABASE)
    workloads.fetch_service(first, "db")
    first.run("decube kv put colour blue")

    first.run("decube snapshots create")
    url = json.loads((lab.media / "postgres.yaml").read_text())["store"]["url"]
    for server in servers:
        server.run("systemctl stop decube")
        settings = yaml.safe_load(server.run(f"cat {SETTINGS}"))
        settings["store"] = {"backend": "postgres", "url": url}
        server.run(f"cat > {SETTINGS}", yaml.safe_dump(settings))
    first.run(
        f"decube snapshots restore --from /var/lib/decube --config {SETTINGS} "
        "--secret-file /var/lib/decube/cluster-secret.key"
    )
    for server in servers:
        server.run("decube install")
    wait_until_healthy(servers)
    for server in servers:
        assert '"backend": "postgres"' in server.run("cat /var/lib/decube/servers.json")
        assert "etcd" not in server.attempt("cat /proc/[0-9]*/comm").stdout.split()
        assert "blue" in server.run("decube kv get colour")

    later = derive_release(release, lab.media, 1)
    for server in servers:
        server.run("rm -r /var/lib/decube/cluster/member")
        result = upgrade(server, later)
        assert (result["outcome"], selected_release(server)) == ("succeeded", later.id), result
        server.run(f"decube kv put upgraded/{server.name} yes")
    wait_until_healthy(servers)
    assert first.run("decube kv get --prefix upgraded/").count("yes") == len(servers)
    assert workloads.fetch_service(first, "db").count("started") == 1
