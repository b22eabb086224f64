"""`decube install` and `decube join` with the store in PostgreSQL, on machines with systemd."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.installation import workloads
from tests.support.installation.cluster import (
    import_image,
    install,
    join,
    wait_for,
    wait_until_healthy,
)
from tests.support.installation.machines import Lab
from tests.support.store.postgres import quick_postgres
from tools.postgres import PASSWORD

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.installation.release import Release

pytestmark = [pytest.mark.slow, pytest.mark.requires("root"), pytest.mark.timeout(1800)]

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
            settings = {"store": {"backend": "postgres", "url": postgres.url}}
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
