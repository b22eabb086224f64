"""Servers that join keep their snapshots in one directory, which stands for a file server."""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING

import pytest
from tests.support.installation.cluster import create_token, install, join, wait_until_healthy
from tests.support.installation.machines import Lab

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.installation.release import Release

pytestmark = [pytest.mark.slow, pytest.mark.requires("root"), pytest.mark.timeout(1800)]
SHARED = "/media/backups"


def test_servers_share_a_directory_by_one_user_id_or_a_group(
    tmp_path: Path, release: Release
) -> None:
    """Each machine chose its own id, and the advice to `chown` locked out the first server."""
    with Lab(tmp_path) as lab:
        source = release.share(lab)
        first, second, third = machines = [lab.add() for _ in range(3)]
        second.run("useradd --system other")
        third.run("useradd --system --uid 987 decube")
        for machine in machines:
            machine.run("mount -o remount,bind,rw /media")
        install(first, source, f"--set snapshot.location={SHARED} --set jobs.log_location={SHARED}")
        first.run("decube snapshots create of-m1")
        join(second, source, first)
        assert second.run("id -u decube") == first.run("id -u decube")

        command = f"{source}/bin/decube join {first.address} --as server --token-file -"
        error = " ".join(third.attempt(command, create_token(first)).stderr.split())
        third.run(re.findall("`(chgrp .*?)`", error)[0])
        for machine in (first, second):
            install(machine, source)
        join(third, source, first)
        wait_until_healthy(machines)

        third.run("decube snapshots create of-m3; decube snapshots verify of-m1")
        first.run("decube snapshots verify of-m3; decube snapshots delete of-m3 --yes")
        report = json.loads(third.run("decube doctor backups/location -o json"))
        assert [finding["message"] for finding in report["findings"]] == [
            f"snapshots are in {SHARED} and job logs in {SHARED}, tested from m1, m2, m3"
        ]
