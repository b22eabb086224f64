"""The commands of `machines.md` retire, replace and move installed machines."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.installation import workloads
from tests.support.installation.cluster import (
    create_token,
    executors,
    import_image,
    install,
    install_cluster,
    join,
    ready_nodes,
    wait_for,
    wait_until_healthy,
)
from tests.support.installation.machines import Lab
from tests.support.manual.guide import Guide
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.installation.machines import Machine
    from tests.support.installation.release import Release

pytestmark = [pytest.mark.slow, pytest.mark.requires("root"), pytest.mark.timeout(2400)]
AS_NODE = "decube get nodes --kubeconfig /var/lib/decube/agent/kubeconfig"


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    with Lab(tmp_path) as lab:
        yield lab


def command(lab: Lab, start: str, replacements: dict[str, str]) -> str:
    """Return a command of the page, for root."""
    guide = Guide("machines.md", lab.directory)
    guide.placeholders = replacements
    return guide.commands(f"sudo {start}")[0].removeprefix("sudo ")


def renumber(machine: Machine, number: int) -> None:
    """Give a machine another address on its switch. The old one is gone."""
    prefix = machine.address.rpartition(".")[0]
    machine.network.change_address(f"{prefix}.{number}")
    machine.address = machine.network.address


def replace(lab: Lab, source: str, dead: Machine, new: Machine, via: Machine) -> None:
    """Replace a server, and repeat the command."""
    values = {"10.0.0.1": via.address, "TOKEN": create_token(via), "m2": dead.name}
    script = f"{source}/bin/{command(lab, 'decube join 10.0.0.1', values)}"
    new.run(script)
    assert "nothing to change" in new.run(script)


def node_address(server: Machine, name: str) -> str:
    status = json.loads(server.run(f"decube get node {name} -o json"))["status"]
    return str(status["addresses"][0]["address"])


def test_a_worker_follows_its_server_and_is_retired(lab: Lab, release: Release) -> None:
    source, server, worker = release.share(lab), lab.add(), lab.add()
    install(server, source)
    for role in ("node", "executor"):
        join(worker, source, server, role)
    import_image(lab, server, worker)
    workloads.publish_job(server)
    server.run("decube drain m1 --ignore-daemonsets")
    workloads.apply(server, workloads.WEB)
    workloads.apply(server, workloads.DATABASE)
    wait_for(server, "decube rollout status deployment/web")
    assert "started" in workloads.fetch_service(server, "db")
    server.run("decube drain m1 --undo")

    renumber(server, 101)
    server.run(command(lab, "decube install --host", {"10.0.0.21": server.address}))
    worker.run(command(lab, "decube join 10.0.0.21", {"10.0.0.21": server.address}))
    assert node_address(server, "m1") == server.address
    assert ready_nodes(server) == executors(server) == {"m1", "m2"}
    assert "web-" in workloads.fetch_service(server, "web")

    done = server.attempt(
        command(lab, "decube nodes retire worker-1", {"worker-1": "m2"}) + " --yes"
    )
    assert (done.returncode, "1 local volume" in done.stderr) == (0, True), done.stderr
    assert "evicted" in done.stderr
    assert "was retired" in worker.attempt(AS_NODE).stderr
    assert "web-" in workloads.fetch_service(server, "web")
    wait_until(lambda: not server.network.routes("proto 77"), "no route leads to its pods")
    worker.attempt("systemctl restart decube-agent decube-executor")
    wait_for(worker, "journalctl -u decube-agent", "was retired")
    assert ready_nodes(server) == executors(server) == {"m1"}

    for role in ("node", "executor"):
        join(worker, source, server, role)
    assert ready_nodes(server) == executors(server) == {"m1", "m2"}
    assert "started" in workloads.fetch_service(server, "db")


def test_servers_are_moved_and_the_first_is_replaced(lab: Lab, release: Release) -> None:
    source = release.share(lab)
    first, second, third = install_cluster(lab, source)
    workloads.publish_job(first)

    for number, moved in enumerate((first, second), start=101):
        for machine in (first, second, third):
            wait_for(machine, "wc -l < /var/lib/decube/agent/servers", "3", 60)
        renumber(moved, number)
        moved.run(command(lab, "decube install --host", {"10.0.0.21": moved.address}))
        wait_until_healthy([third, first, second])
        wait_for(third, "cat /var/lib/decube/agent/servers", moved.address, 120)
        wait_for(third, "cat /var/lib/decube-executor/runs/servers.json", moved.address, 120)
        assert node_address(third, moved.name) == moved.address
        assert f"{moved.address}:2380" in third.run("decube cluster members -o json")

    first.cut_power()
    wait_for(second, "decube jobs run report --wait", workloads.JOB_OUTPUT)
    replace(lab, source, first, fourth := lab.add(), second)
    wait_until_healthy([second, third, fourth])
    assert "m1" not in second.run("decube get nodes -o name")


def test_a_server_is_replaced_under_its_name_and_another_is_retired(
    lab: Lab, release: Release
) -> None:
    source = release.share(lab)
    first, second, third = install_cluster(lab, source)
    (lab.media / "old").write_text(third.run("cat /var/lib/decube/agent/kubeconfig"))
    third.cut_power()
    wait_for(first, "! decube nodes retire m2 --dry-run 2>&1", "cannot be removed")
    third.erase_disk()
    third.boot()
    replace(lab, source, third, third, second)
    wait_until_healthy([first, second, third])
    # The certificate's server is the first one, which the replacement did not call.
    assert "was retired" in third.attempt("decube get nodes --kubeconfig /media/old").stderr

    retire = command(lab, "decube nodes retire worker-2", {"worker-2": "m2"})
    assert "CAs and secrets" in third.run(f"{retire} --yes")
    wait_for(second, f"! {AS_NODE} 2>&1", "was retired")
    assert ready_nodes(third) == executors(first) == {"m1", "m3"}
    wait_for(second, "! decube health 2>&1", "was removed")
