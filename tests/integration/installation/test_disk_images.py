"""A sized volume on an installed machine: without xfsprogs, after a power cut, and to its purge."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.installation import workloads
from tests.support.installation.cluster import import_image, install, wait_for
from tests.support.installation.machines import Lab
from tests.support.installation.xfsprogs import install_xfsprogs

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.installation.release import Release

pytestmark = [pytest.mark.slow, pytest.mark.requires("root"), pytest.mark.timeout(1800)]

SIZED_BY_DEFAULT = """
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: a-sized
  annotations: {storageclass.kubernetes.io/is-default-class: "true"}
provisioner: decube.io/local
volumeBindingMode: WaitForFirstConsumer
parameters: {kind: sized}
"""
IMAGE_MOUNTS = "grep -c storage/.images /proc/mounts || :"


def test_a_volume_from_its_fallback_to_its_purge(tmp_path: Path, release: Release) -> None:
    with Lab(tmp_path) as lab:
        source, machine = release.share(lab), lab.add()
        install(machine, source)
        assert "install the package xfsprogs" in machine.run("decube doctor machine/volumes")
        import_image(lab, machine)
        workloads.apply(machine, SIZED_BY_DEFAULT)
        workloads.apply(machine, workloads.DATABASE)
        assert workloads.fetch_service(machine, "db").count("started") == 1
        wait_for(machine, "decube get nodes -o json", "install the package xfsprogs")
        (claim,) = machine.run("decube get pvc -o name").split()
        assert "xfsprogs" in machine.attempt(f"decube volumes convert {claim.split('/')[1]}").stderr

        install_xfsprogs(machine)
        machine.run(f"decube volumes convert {claim.split('/')[1]}")
        assert workloads.fetch_service(machine, "db").count("started") == 2
        assert machine.run(IMAGE_MOUNTS) != "0\n"

        machine.cut_power()
        machine.boot()
        assert workloads.fetch_service(machine, "db").count("started") == 3

        machine.run("decube uninstall")
        assert machine.run(IMAGE_MOUNTS) == "0\n"
        install(machine, source)
        assert workloads.fetch_service(machine, "db").count("started") == 4
        machine.run("decube uninstall --purge --yes; test ! -e /var/lib/decube/agent")
