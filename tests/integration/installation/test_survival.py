"""On three installed machines, the verdict comes true, and a machine that returns gets a replica.

`pytest -s` shows the first verdict.
"""

from __future__ import annotations

import json
import sys
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.installation.cluster import install_cluster, wait_for, wait_until_healthy
from tests.support.installation.laptop import Laptop
from tests.support.installation.machines import Lab
from tests.support.installation.site import HOST, PORT, SERVE, fetch_page, list_pods
from tests.support.nodes.images import Image
from tests.support.nodes.traefik import write_traefik_archive
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.installation.release import Release

pytestmark = [pytest.mark.slow, pytest.mark.requires("root", "traefik"), pytest.mark.timeout(1800)]
WEB = "-n site -l decube.io/service=web"
COMPOSE = f"""
name: site
services:
  web:
    image: IMAGE
    command: [sh, -c, "{SERVE}"]
    init: true
    deploy: {{replicas: 2}}
    x-decube: {{domains: [{HOST}], port: {PORT}}}
x-decube: {{certificate: none}}
"""


def survival_of(laptop: Laptop) -> dict[str, Any]:
    with laptop.start("apps status site -o json") as process:
        output, _ = process.communicate()
    return dict(json.loads(output)["survival"]) if output else {"outcome": ""}


def test_a_team_is_told_the_truth_before_and_after_a_power_cut(
    tmp_path: Path, release: Release
) -> None:
    with Lab(tmp_path, has_boot_ids=True) as lab:
        lab.cpu_weight = 8  # Starved servers would lose their leadership.
        write_traefik_archive(lab.media / "images")
        server, *others = install_cluster(lab, release.share(lab))
        for machine in lab.machines:
            machine.run("mkdir -p /etc/decube/images; ln -s /media/images/* /etc/decube/images/")
        server.run(f"""
            decube addons enable ingress
            decube teams apply site --group developers --role edit --host {HOST}
        """)
        laptop = Laptop(lab, release.command, "ada")
        laptop.log_in(server, "--group developers")
        (laptop.directory / "web.tar").write_bytes(Image().archive("web"))
        image = json.loads(laptop.run("images push web.tar -n site -o json"))["reference"]
        (laptop.directory / "compose.yaml").write_text(COMPOSE.replace("IMAGE", image))
        laptop.run("deploy")

        def nodes() -> list[str]:
            pods = list_pods(server, WEB)
            active = (pod for pod in pods if "deletionTimestamp" not in pod["metadata"])
            return sorted(pod["spec"].get("nodeName", "") for pod in active)

        wait_until(lambda: survival_of(laptop)["outcome"] == "survives", "it is spread", 300)
        sys.stdout.write(laptop.run("apps status site"))
        for machine in lab.machines:
            wait_for(server, f"decube get node {machine.name} -o json", image, 180)

        victim = next(machine for machine in others if machine.name in nodes())
        victim.die()
        wait_until(lambda: victim.name not in nodes(), "its replica is replaced", 180)
        wait_until(lambda: fetch_page(lab, server, 80), "the page is served")
        wait_until(lambda: survival_of(laptop)["outcome"] == "fails", "the quorum is at risk", 120)
        assert "bring back the servers" in json.dumps(survival_of(laptop))

        laptop.run("apps scale web=3")
        victim.boot()
        wait_until_healthy(lab.machines)
        wait_until(lambda: len(set(nodes())) == len(nodes()) == 3, "it gets a replica", 300)
        wait_until(lambda: survival_of(laptop)["outcome"] == "survives", "all is well", 120)
