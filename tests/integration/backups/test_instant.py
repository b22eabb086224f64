"""Without hooks, a backup has all volumes as they were at one instant."""

from __future__ import annotations

import os
import signal
import threading
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.nodes.agent import cluster_of_one, is_ready
from tests.support.nodes.machines import cluster_of_machines
from tests.support.old_release import OLDEST_MIXED, extract_old_program
from tests.support.orchestrator.backups import restic_on_path
from tests.support.orchestrator.busy_volumes import Namespace, is_frozen
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.nodes.agent import Cluster

# The files lie far apart in restic's order, and those of the queue are deleted while it reads.
COUNTER = """
mkdir /one/queue; n=0
while usleep 5000; do
  n=$((n + 1))
  echo $n >>/one/a; echo $n >/one/queue/$n; rm -f /one/queue/$((n - 20)); echo $n >>/two/z
done
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("cluster")
    with restic_on_path(directory), cluster_of_one(directory) as running:
        yield running


def by_name(backup: dict[str, Any]) -> dict[str, Any]:
    return {volume["name"]: volume for volume in backup["volumes"]}


def wait_with_a_stuck_agent(
    namespace: Namespace, backup: str, freezer: Path, pauses_max: int
) -> dict[str, Any]:
    """Return the finished backup. The first node's agent is stopped during its first pauses."""
    agent, has_ended = namespace.cluster.agents[0], threading.Event()

    def stop_the_agent_in_pauses() -> None:
        pauses = 0
        while pauses < pauses_max and not has_ended.wait(0.001):
            if is_frozen(freezer):
                pauses += 1
                os.kill(agent.pid, signal.SIGSTOP)
                wait_until(lambda: not is_frozen(freezer), "the limit")
                os.kill(agent.pid, signal.SIGCONT)

    (thread := threading.Thread(target=stop_the_agent_in_pauses)).start()
    try:
        wait_until(lambda: namespace.backups.run("show", backup)["finished_at"], "the end", 300)
    finally:
        has_ended.set()
        thread.join()
    finished: dict[str, Any] = namespace.backups.run("show", backup)
    return finished


def test_busy_volumes_fit_together_and_an_idle_one_needs_no_pause(cluster: Cluster) -> None:
    """Live files were read one after another, and a deleted one failed the backup."""
    shop = Namespace(cluster, "shop")
    shop.add_claims("one", "two", "idle")
    probe = {"exec": {"command": ["true"]}, "periodSeconds": 1, "timeoutSeconds": 30}
    shop.add_pod("writer", COUNTER, ["one", "two"], livenessProbe=probe | {"failureThreshold": 1})
    shop.add_pod("reader", "echo text >/idle/file; sleep 3600", ["idle"])
    shop.wait_until_ready("writer", "reader")
    idle = shop.files("idle") / "file"
    wait_until(lambda: idle.exists() and idle.read_text(), "the only write to the idle volume")
    (shop.files("one") / "large").write_bytes(large := os.urandom(20 << 20))
    wait_until((shop.files("two") / "z").exists, "the first write")

    backup = shop.backups.run("create")

    volumes = by_name(backup)
    assert 0 < volumes["one"]["pause_s"] == volumes["two"]["pause_s"] < 10
    assert volumes["idle"]["pause_s"] == 0
    assert "PAUSE" in shop.backups.text("show", backup["id"])
    assert not is_frozen(shop.freezer("writer"))
    assert shop.pod("writer")["status"]["phase"] == "Running"
    assert not list(shop.files("one").with_name(".captures").iterdir())
    for claim in ("one", "two"):
        shop.backups.run("restore", "--volume", claim, "--to-volume", f"{claim}-copy")
    one, two = shop.files("one-copy"), shop.files("two-copy")
    first, last = (len(file.read_text().split()) for file in (one / "a", two / "z"))
    assert first - last in (0, 1)
    assert max(int(path.name) for path in (one / "queue").iterdir()) in (first, last)
    assert (one / "large").read_bytes() == large


@pytest.mark.slow
def test_a_pause_that_ends_too_early_is_no_success(cluster: Cluster) -> None:
    stuck = Namespace(cluster, "stuck")
    stuck.add_claims("data")
    stuck.kubectl("annotate", "pvc/data", "backups.decube.io/freeze-limit=1s")
    script = "yes | head -c 300000000 >/data/db; while usleep 9000; do echo >>/data/db; done"
    stuck.add_pod("writer", script, ["data"])
    stuck.wait_until_ready("writer")
    freezer, started = stuck.freezer("writer"), stuck.backups.run("create", "--no-wait")["id"]
    backup = wait_with_a_stuck_agent(stuck, started, freezer, pauses_max=4)
    assert (backup["phase"], backup["volumes"][0]["state"]) == ("Partial", "Failed")
    assert "backups.decube.io/freeze-limit" in backup["errors"][0]
    stuck.kubectl("annotate", "--overwrite", "pvc/data", "backups.decube.io/freeze-limit=5m")
    assert stuck.backups.run("create")["phase"] == "Succeeded"
    stuck.kubectl("delete", "pod", "writer")


@pytest.mark.slow
def test_volumes_on_two_nodes_share_the_instant(tmp_path: Path) -> None:
    """The second pod writes each number after the first one, as an index follows its uploads."""
    with restic_on_path(tmp_path), cluster_of_machines(tmp_path, ("one", "two")) as cluster:
        shop, agents = (
            Namespace(cluster, "shop"),
            dict(zip(("one", "two"), cluster.agents, strict=True)),
        )
        shop.add_claims(*agents)
        loop = "while read n; do echo $n >>/two/numbers; done"
        shop.add_pod("second", f"nc -l -p 7000 -e sh -c '{loop}'", ["two"], node="two")
        shop.wait_until_ready("second")
        count = "n=0; while usleep 5000; do n=$((n + 1)); echo $n >>/one/numbers; echo $n; done"
        address = shop.pod("second")["status"]["podIP"]
        script = f"while :; do ({count}) | nc {address} 7000 || rm -f /one/numbers; done"
        shop.add_pod("first", script, ["one"], node="one")
        shop.wait_until_ready("first")
        wait_until((shop.files("two", agents["two"]) / "numbers").exists, "the first number")
        (shop.files("two", agents["two"]) / "large").write_bytes(os.urandom(100 << 20))

        assert all(volume["pause_s"] for volume in shop.backups.run("create")["volumes"])

        counts = []
        for claim, agent in agents.items():
            shop.backups.run("restore", "--volume", claim, "--to-volume", f"{claim}-copy")
            counts.append(len((shop.files(f"{claim}-copy", agent) / "numbers").read_text().split()))
        assert counts[0] >= counts[1] > 0


@pytest.mark.slow
def test_a_pause_fails_no_probe_on_another_node(tmp_path: Path) -> None:
    """The probe of a web server needs the database. The stopped agent makes that pause long."""
    with restic_on_path(tmp_path), cluster_of_machines(tmp_path, ("one", "two")) as cluster:
        shop = Namespace(cluster, "shop")
        shop.add_claims("data")
        script = "httpd -p 7000 -h /data; while usleep 9000; do echo >>/data/db; done"
        shop.add_pod("db", script, ["data"], node="one")
        shop.wait_until_ready("db")
        request = {"host": shop.pod("db")["status"]["podIP"], "port": 7000, "path": "/db"}
        probe = {"httpGet": request, "periodSeconds": 1, "timeoutSeconds": 3, "failureThreshold": 1}
        shop.add_pod("web", "sleep 3600", [], node="two", readinessProbe=probe)
        shop.wait_until_ready("web")
        before = shop.pod("web")["status"]["conditions"]
        freezer, started = shop.freezer("db"), shop.backups.run("create", "--no-wait")["id"]

        backup = wait_with_a_stuck_agent(shop, started, freezer, pauses_max=1)

        assert backup["phase"] == "Succeeded"
        assert backup["volumes"][0]["pause_s"] >= 10
        assert shop.pod("web")["status"]["conditions"] == before
        shop.kubectl("delete", "pod", "db")
        wait_until(lambda: not is_ready(shop.pod("web")["status"]), "the probes continue")


@pytest.mark.slow
def test_an_agent_that_reads_live_files_yields_no_success(cluster: Cluster, tmp_path: Path) -> None:
    old, agent = Namespace(cluster, "old"), cluster.agents[0]
    old.add_claims("data")
    old.add_pod("writer", "while usleep 9000; do echo >>/data/db; done", ["data"])
    old.wait_until_ready("writer")
    agent.stop()
    agent.program, current = extract_old_program(tmp_path, OLDEST_MIXED), agent.program
    agent.start()
    try:
        assert "upgrade that node" in old.backups.error("create")
    finally:
        agent.stop()
        agent.program = current
        agent.start()
