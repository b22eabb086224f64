"""From the power cut of a machine to the first page of its service, beside Docker Swarm."""

from __future__ import annotations

import json
import shutil
import statistics
import time
from typing import TYPE_CHECKING, Final

from tests.support.installation.cluster import IMAGE, import_image, install_cluster, wait_for
from tests.support.installation.machines import Lab
from tests.support.installation.release import build_release
from tests.support.installation.shop import is_leader
from tests.support.installation.site import (
    COMPOSE,
    PORT,
    SERVE,
    fetch_page,
    set_schedulable,
    time_power_cut,
)
from tests.support.nodes.images import Image
from tests.support.tools import require
from tests.support.waiting import wait_until

from tools.bench.figures import Figure, Section

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.installation.machines import Machine
    from tests.support.installation.release import Release

    from tools.bench.figures import Bench

TITLE: Final = "A power cut"
ABOUT: Final = """\
Three servers, or three managers of a Swarm, with default settings. The machine with the only
replica of a web service loses its power, and a visitor asks the two others for the page at the
published port. All machines have the image. Each figure is the median of new clusters. Repeat it as
root with `.venv/bin/python -m tools.bench --only power_cut`."""
_CASES: Final = (("another machine than the leader", False, 0.5), ("the leader", True, 1.0))
_SETTLE_S: Final = 10
_DOCKER_FILES: Final = {
    "/etc/docker/daemon.json": json.dumps({"data-root": "/var/lib/containerd/docker"})
}


def measure(bench: Bench) -> Section:
    """Cut the power in clusters of both kinds. Needs root, and `make debian-root docker-root`."""
    directory, figures = bench.directory / "power-cut", []
    release = build_release(directory / "release")
    for what, hits_leader, target in _CASES:
        swarm_s, own_s = [], []
        for number in range(bench.rounds):
            lab = directory / f"{hits_leader}-{number}"
            swarm_s.append(_time_swarm(lab / "swarm", hits_leader=hits_leader))
            own_s.append(_time_decube(lab / "decube", release, hits_leader=hits_leader))
        peer, own = statistics.median(swarm_s), statistics.median(own_s)
        figures.append(Figure(f"until the first page: {what}", "s", peer, own, target))
    return Section(TITLE, ABOUT, peer="Docker Swarm", figures=figures)


def _time_decube(directory: Path, release: Release, *, hits_leader: bool) -> float:
    with Lab(directory) as lab:
        lab.cpu_weight = 8
        shutil.copy(require("kubectl"), lab.media / "kubectl")
        machines = install_cluster(lab, release.share(lab))
        import_image(lab, *machines)
        victim = next(machine for machine in machines if is_leader(machine) == hits_leader)
        others = [machine for machine in machines if machine is not victim]
        set_schedulable(victim, others, is_schedulable=False)
        victim.run("mkdir /root/site; cd /root/site; cat > compose.yaml; decube deploy", COMPOSE)
        set_schedulable(victim, others, is_schedulable=True)
        return _time_settled_cluster(lab, victim)


def _time_swarm(directory: Path, *, hits_leader: bool) -> float:
    with Lab(directory, root="Docker root") as lab:
        lab.cpu_weight = 8
        Image().unpack(lab.media / "shell")
        leader, *followers = (lab.add(_DOCKER_FILES) for _ in range(3))
        for machine in lab.machines:
            wait_for(machine, "docker version")
            machine.run(f"tar --create --directory /media/shell . | docker import - {IMAGE}")
        leader.run(f"docker swarm init --advertise-addr {leader.address}")
        token = leader.run("docker swarm join-token --quiet manager").strip()
        for machine in followers:
            machine.run(f"docker swarm join --token {token} {leader.address}")
        victim = leader if hits_leader else followers[0]
        others = " ".join(machine.name for machine in lab.machines if machine is not victim)
        update = f"for node in {others}; do docker node update $node --availability"
        # The routing mesh needs IPVS, which not every kernel has.
        leader.run(f"""
            {update} pause; done
            docker service create --quiet --name web --no-resolve-image --endpoint-mode dnsrr \\
              --publish mode=host,published={PORT},target={PORT} {IMAGE} sh -c '{SERVE}'
            {update} active; done
        """)
        return _time_settled_cluster(lab, victim)


def _time_settled_cluster(lab: Lab, victim: Machine) -> float:
    wait_until(lambda: fetch_page(lab, victim), "the service runs")
    time.sleep(_SETTLE_S)  # noqa: TID251 - both clusters are at rest before the cut
    return time_power_cut(lab, victim)
