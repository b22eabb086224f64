"""Three installed machines replace all their CAs and keys, while clients write to each of them."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.installation import workloads
from tests.support.installation.cluster import (
    executors,
    install_cluster,
    ready_nodes,
    wait_for,
    wait_until_healthy,
)
from tests.support.installation.machines import Lab
from tests.support.installation.secret_writers import SecretWriters

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.installation.release import Release

pytestmark = [pytest.mark.slow, pytest.mark.requires("root"), pytest.mark.timeout(2400)]

FILES = (
    "/var/lib/decube/kubernetes/ca.crt /var/lib/decube/cluster/certificates/ca.crt "
    "/var/lib/decube-executor/ca.crt"
)


def test_all_keys_are_replaced_under_load(tmp_path: Path, release: Release) -> None:
    with Lab(tmp_path) as lab:
        servers = install_cluster(lab, release.share(lab))
        first, names = servers[0], {server.name for server in servers}
        workloads.publish_job(first)
        before = json.loads(first.run("decube keyring status -o json"))["keys"]
        kubeconfigs = {
            server.address: server.path("/var/lib/decube/kubernetes/kubeconfig")
            for server in servers
        }

        with lab.switch.entered(), SecretWriters(kubeconfigs) as writers:
            first.run("decube keyring rotate --all --no-wait")
            writers.phase = "servers restart"
            wait_for(first, "decube keyring status | grep '^etcd-ca'", "done", limit_s=1200)
            writers.phase = "other keys"
            servers[1].run("decube keyring finish", timeout_s=900)
        assert not [failure for failure in writers.failures if failure.phase == "other keys"]
        with lab.switch.entered():
            assert not writers.find_losses()

        after = json.loads(first.run("decube keyring status -o json"))["keys"]
        assert {key["phase"] for key in after} == {"done"}
        assert not {key["id"] for key in before} & {key["id"] for key in after}
        for server in servers:
            server.run("systemctl restart decube-agent decube-executor")
            assert server.run(f"cat {FILES} | grep -c BEGIN").strip() == "3"
        wait_until_healthy(servers)
        assert ready_nodes(first) == executors(first) == names
        wait_for(first, "decube jobs run report --wait", workloads.JOB_OUTPUT)


def test_only_a_dead_machine_is_left_behind_and_joins_again(
    tmp_path: Path, release: Release
) -> None:
    """`--ignore nodes` locked out the running nodes too, and `decube join` then waited for ever."""
    with Lab(tmp_path) as lab:
        first, second, dead = servers = install_cluster(lab, release.share(lab))
        dead.cut_power()
        ignoring = "--ignore nodes --ignore executors --ignore users"
        output = first.run(f"decube keyring rotate ca {ignoring}", timeout_s=600)
        assert f"nodes/{dead.name}: was down" in output
        assert f"/{second.name}" not in output

        dead.boot()
        token = first.run("decube nodes token create -o name --as server").strip()
        dead.run(f"decube join {first.address} --as server --token {token}", timeout_s=600)
        wait_until_healthy(servers)
        for server in servers:
            server.run("systemctl restart decube-agent")
        assert ready_nodes(first) == executors(first) == {server.name for server in servers}
