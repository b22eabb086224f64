"""A Compose application that the release 0.7.0 deploys, and a later one takes over.

Each start of its service `db` appends the version and the password to a page in its volume. So that
page shows whether the data has stayed, what has run, and how often.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final

from tests.support.installation.cluster import IMAGE, fetch, wait_for
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from tests.support.installation.machines import Machine

_DIRECTORY: Final = "/root/notes"
_COMPOSE: Final = f"""
services:
  db:
    image: {IMAGE}
    command: [sh, -c, 'echo VERSION:$$PASSWORD >> /data/index.html; exec httpd -f -h /data']
    environment: {{PASSWORD: "${{PASSWORD}}"}}
    stop_grace_period: 1s
    volumes: ["data:/data"]
  web:
    image: {IMAGE}
    command: [nc, -ll, -p, "8000", -e, nc, db, "80"]
    stop_grace_period: 1s
    ports: ["8000:8000"]
    depends_on: [db]
volumes: {{data: }}
"""


class Notes:
    """The application `notes`, with its project on a server."""

    def __init__(self, server: Machine) -> None:
        self._server = server
        self._starts: list[str] = []
        self._running: dict[str, object] = {}

    def deploy_with_old_release(self) -> None:
        """Deploy two revisions. Their `.env` is then lost."""
        self._server.run(f"mkdir {_DIRECTORY}; echo PASSWORD=swordfish > {_DIRECTORY}/.env")
        self._deploy("one")
        self._deploy("two")
        self._server.run(f"rm {_DIRECTORY}/.env")

    def check_adoption(self) -> None:
        wait_for(self._server, "decube get application notes -n notes")
        assert self._read_revisions() == [1, 2]
        self.check_nothing_has_restarted()

    def deploy_and_roll_back(self) -> None:
        """Deploy a third revision, and return to the first. Its isolation needs a consent."""
        asked = self._server.attempt(f"cd {_DIRECTORY}; decube deploy")
        assert (asked.returncode != 0, "--allow isolate" in asked.stderr) == (True, True), asked
        self.check_nothing_has_restarted()
        self._deploy("three", "--allow isolate")
        self._server.run("decube apps rollback notes --to 1")
        self._expect_start("one")
        assert self._read_revisions() == [1, 2, 3, 4]

    def check_nothing_has_restarted(self) -> None:
        """Compare the containers, the volume and its data with those of the last deployment."""
        assert self._read_running() == self._running
        assert self._read_starts() == self._starts

    def _deploy(self, version: str, options: str = "") -> None:
        script = f"cd {_DIRECTORY}; cat > compose.yaml; decube deploy {options}"
        self._server.run(script, _COMPOSE.replace("VERSION", version))
        self._expect_start(version)

    def _expect_start(self, version: str) -> None:
        self._starts.append(f"{version}:swordfish")
        assert self._read_starts() == self._starts
        wait_until(lambda: len(self._list("pods")) == 2, "the old pods are gone")
        self._running = self._read_running()

    def _read_starts(self) -> list[str]:
        response = fetch(self._server, self._server.address, 8000)
        return response.partition("\n\n")[2].split()

    def _read_running(self) -> dict[str, object]:
        containers = {
            pod["metadata"]["name"]: pod["status"]["containerStatuses"][0]["containerID"]
            for pod in self._list("pods")
        }
        (claim,) = self._list("persistentvolumeclaims")
        return {**containers, "volume": claim["spec"]["volumeName"]}

    def _read_revisions(self) -> list[int]:
        status = json.loads(wait_for(self._server, "decube apps status notes -o json"))
        return sorted(revision["number"] for revision in status["revisions"])

    def _list(self, resource: str) -> list[dict[str, Any]]:
        listing = wait_for(self._server, f"decube get {resource} -n notes -o json")
        return list(json.loads(listing)["items"])
