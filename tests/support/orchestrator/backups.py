"""Runs `decube backups`, and gives servers and agents their restic."""

from __future__ import annotations

import json
import os
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.cli import InnerCli
from tests.support.tools import require

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.orchestrator.server import Orchestrator


@contextmanager
def restic_on_path(directory: Path) -> Iterator[None]:
    """Let the processes that start in a block find restic, and nothing else of its directory."""
    (programs := directory / "programs").mkdir(exist_ok=True)
    if not (programs / "restic").exists():
        (programs / "restic").symlink_to(Path(require("restic")).absolute())
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", f"{programs}{os.pathsep}{os.environ['PATH']}")
        yield


class Backups:
    """`decube backups` for a server's owner, or through its REST port for the user of a token."""

    def __init__(self, server: Orchestrator, namespace: str = "default", token: str = "") -> None:
        self._options = (
            "-n",
            namespace,
            *(() if token else ("--kubeconfig", str(server.kubeconfig))),
        )
        variables = {"DECUBE_ADDRESS": server.rest_address, "DECUBE_TOKEN": token} if token else {}
        self.cli = InnerCli({"XDG_CONFIG_HOME": str(server.directory), **variables})

    def run(self, *arguments: str, is_ok: bool = True) -> Any:  # noqa: ANN401 - decoded JSON
        """Run a command, and return its output."""
        done = self.cli("backups", *arguments, *self._options, "-o", "json")
        assert (done.returncode == 0) is is_ok, done.stdout + done.stderr
        return json.loads(done.stdout)

    def text(self, *arguments: str) -> str:
        """Run a command that must succeed, and return what people see."""
        done = self.cli("backups", *arguments, *self._options)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def error(self, *arguments: str) -> str:
        """Run a command that must fail, and return its message."""
        done = self.cli("backups", *arguments, *self._options)
        assert done.returncode != 0, done.stdout
        return " ".join(done.stderr.split())

    def phases(self, *options: str) -> dict[str, str]:
        """Return the phase of each backup, by id."""
        return {backup["id"]: backup["phase"] for backup in self.run("list", *options)["backups"]}
