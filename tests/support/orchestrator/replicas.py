"""A `Writer` whose volumes are replicated."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from tests.support.orchestrator.moves import Writer
from tests.support.users import logged_in
from tests.support.waiting import wait_until

from decube.kube.replicated_volumes import REPLICATED

if TYPE_CHECKING:
    from tests.support.nodes.agent import Agent, Cluster


class ReplicatedWriter(Writer):
    """It turns replication on for volumes that are in use, and waits for their copies."""

    def __init__(self, cluster: Cluster, namespace: str) -> None:
        super().__init__(cluster, namespace)
        self.user = logged_in(cluster, "edit", namespace)
        self.annotate(f"{REPLICATED}=true")
        self.wait_for_copies("Current")

    def annotate(self, annotation: str) -> None:
        self.kubectl("annotate", "pvc", "--all", "--overwrite", annotation)

    def run(self, *arguments: str) -> str:
        """Run a command as a member of the namespace."""
        return self.user.succeed(*arguments, "-n", self.namespace)

    def copies(self) -> list[dict[str, Any]]:
        volumes = json.loads(self.run("volumes", "list", "-o", "json"))["volumes"]
        return [volume["copy"] for volume in volumes if "copy" in volume]

    def wait_for_copies(self, state: str, limit_s: float = 120, **fields: str) -> dict[str, Any]:
        """Return one of the two copies, once both have this state and these fields."""
        expected = {"state": state, **fields}.items()

        def holds() -> bool:
            copies[:] = self.copies()
            return len(copies) == 2 and all(expected <= copy.items() for copy in copies)

        copies: list[dict[str, Any]] = []
        try:
            wait_until(holds, f"the copies are {dict(expected)}", limit_s)
        except AssertionError as error:
            error.add_note(f"they are {copies}; operations: {self.operations()}")
            raise
        return copies[0]

    def operations(self) -> list[dict[str, Any]]:
        """Return the failovers and switchovers, the newest first."""
        listed = json.loads(self.run("status", "operations", "list", "-o", "json"))["operations"]
        return [found for found in listed if found["kind"] in ("failover", "switchover")]

    def agent(self, name: str) -> Agent:
        return next(agent for agent in self.cluster.agents if agent.directory.name == name)

    def logs(self) -> list[list[int]]:
        """Return the numbers in each of the two volumes."""
        files = (self.files(claim) / "log" for claim in ("data", "wal"))
        return [[*map(int, file.read_text().split())] for file in files]

    def problems(self) -> set[str]:
        """Return the reasons of the problems that a member of the namespace sees."""
        overview = json.loads(self.user.succeed("top", "-o", "json"))
        return {problem["reason"] for problem in overview["attention"]["problems"]}
