"""Two nodes under traffic repair whatever is done to them, or say why they cannot."""

from __future__ import annotations

import json
import os
import random  # noqa: TID251 - seeded
import statistics
import time
from collections import Counter
from contextlib import ExitStack
from itertools import pairwise
from typing import TYPE_CHECKING, NamedTuple

import pytest
from tests.support.effort import tries
from tests.support.installation import workloads
from tests.support.installation.cluster import WAIT_S_MAX, import_image, install, join
from tests.support.installation.disturbances import (
    Disturber,
    describe_kernel_state,
    use_adjustable_clock,
)
from tests.support.installation.machines import Lab
from tests.support.installation.traffic import Traffic
from tests.support.nodes.object_client import ObjectClient
from tests.support.waiting import wait_until

from decube.kube.kinds import NODES

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from tests.support.installation.machines import Machine
    from tests.support.installation.release import Release

ROUNDS = tries(quick=27, slow=200)
SEED = int(os.environ.get("TEST_SEED", "37"))
REPAIR_S_MAX = 5.0
"""What docs/reference/network-reference.md promises."""

pytestmark = [pytest.mark.slow, pytest.mark.requires("root"), pytest.mark.timeout(120 * ROUNDS)]


class Outage(NamedTuple):
    """The time until all paths worked again, and what the nodes reported meanwhile."""

    duration_s: float
    failures: set[str]
    conditions: set[str]


class Observer:
    """Watches the traffic, the Nodes and the kernels of the machines."""

    def __init__(self, lab: Lab, server: Machine, traffic: Traffic, nodes: list[Machine]) -> None:
        self._lab, self._traffic, self._nodes = lab, traffic, nodes
        kubeconfig = lab.directory / "kubeconfig"
        text = server.run("cat /var/lib/decube/kubernetes/kubeconfig")
        kubeconfig.write_text(text.replace("127.0.0.1", server.address))
        self._objects = ObjectClient(kubeconfig)

    def wait_for_recovery(self, healthy: Mapping[Machine, list[str]]) -> Outage:
        """Wait until traffic, Nodes and kernels are healthy. Return the longest outage from now."""
        start_s, first, reported = time.monotonic(), len(self._traffic.samples), set()
        # Twice, because the repair itself can interrupt the traffic.
        for _ in range(2):
            self.wait_for_traffic(reported)
            for node, state in healthy.items():
                self._wait_for_kernel_state(node, state)
        samples = [sample for sample in self._traffic.samples[first:] if sample.began_s > start_s]
        successes_s = [start_s, *(sample.began_s for sample in samples if not sample.failure)]
        duration_s = max(later - earlier for earlier, later in pairwise(successes_s))
        return Outage(duration_s, {sample.failure for sample in samples} - {""}, reported)

    def wait_for_traffic(self, reported: set[str]) -> None:
        """Wait until all paths work and no node has a problem. Add problems to `reported`."""
        start_s = time.monotonic()

        def works() -> bool:
            reported.update(problems := self._find_problems())
            latest = self._traffic.samples[-1]
            return not problems and not latest.failure and latest.began_s > start_s

        try:
            wait_until(works, "all paths work", WAIT_S_MAX)
        except AssertionError as error:
            error.add_note(f"{self._traffic.samples[-1].failure}; {self._find_problems()}")
            raise

    def _find_problems(self) -> set[str]:
        """Return the nodes' conditions that report a problem."""
        with self._lab.switch.entered():
            objects = self._objects.list(NODES)
        return {f"{node.name} is missing" for node in self._nodes if node.name not in objects} | {
            f"{node.name}: {condition['type']}={condition['status']} {condition.get('reason')}"
            for node in self._nodes
            for condition in objects.get(node.name, {}).get("status", {}).get("conditions", [])
            if condition["status"] != ("True" if condition["type"] == "Ready" else "False")
        }

    def _wait_for_kernel_state(self, node: Machine, expected: list[str]) -> None:
        """Wait until nothing is missing on a node, and nothing is left behind."""
        try:
            wait_until(lambda: describe_kernel_state(node) == expected, f"{node.name} is clean")
        except AssertionError as error:
            found, before = Counter(describe_kernel_state(node)), Counter(expected)
            error.add_note(json.dumps({"new": found - before, "gone": before - found}, indent=2))
            raise


def test_traffic_returns_after_random_disturbances(tmp_path: Path, release: Release) -> None:
    with Lab(tmp_path) as lab, ExitStack() as ending:
        source, server, nodes = release.share(lab), lab.add(), [lab.add(), lab.add()]
        install(server, source)
        for node in nodes:
            use_adjustable_clock(lab, node)
            join(node, source, server, "node")
        import_image(lab, *nodes)
        disturber = Disturber(lab, server, nodes, random.Random(SEED))  # noqa: S311
        ca = server.run("cat /var/lib/decube/kubernetes/ca.crt")
        traffic = Traffic(lab, disturber.addresses, ca)
        ending.callback(traffic.stop)
        workloads.apply(server, traffic.manifests)
        observer = Observer(lab, server, traffic, nodes)
        observer.wait_for_traffic(set())
        wait_until(
            lambda: not any("tentative" in str(describe_kernel_state(node)) for node in nodes),
            "the kernels have confirmed their IPv6 addresses",
        )
        healthy = {node: describe_kernel_state(node) for node in nodes}

        outages = []
        for number, (name, node) in enumerate(disturber.choose(ROUNDS), 1):
            print(f"round {number}: {node.name}: {name}", flush=True)  # noqa: T201 - for a failure
            disturber.disturb(name, node)
            outages.append((name, observer.wait_for_recovery(healthy)))
            print(f"  {outages[-1][1]}", flush=True)  # noqa: T201

        durations = [outage.duration_s for _, outage in outages]
        print(f"median {statistics.median(durations):.1f} s, maximum {max(durations):.1f} s")  # noqa: T201
        assert [
            (name, outage)
            for name, outage in outages
            if outage.duration_s > REPAIR_S_MAX and not outage.conditions
        ] == []

        for node in nodes:
            node.run("decube uninstall --purge --yes")
            assert node.run(f"{source}/libexec/nft list ruleset") == ""
            devices = node.run(f"{source}/libexec/ip address; {source}/libexec/ip route")
            assert not any(word in devices for word in ("decube", "veth", " 10.", "\n10."))
            assert "/var/lib/decube" not in node.run("cat /proc/mounts")
