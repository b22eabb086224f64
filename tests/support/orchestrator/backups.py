"""Runs `decube backups`, and gives servers and agents their restic."""

from __future__ import annotations

import json
import os
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import pytest
from tests.support.tools import require
from tests.support.users import logged_in, with_token

if TYPE_CHECKING:
    from collections.abc import Iterator
    from subprocess import CompletedProcess

    from tests.support.orchestrator.server import Orchestrator

_ROLES: Final = {
    **dict.fromkeys(("list", "show"), "view"),
    **dict.fromkeys(("create", "verify", "start"), "edit"),
    **dict.fromkeys(("delete", "schedule"), "admin"),
    # It may have to create the namespace. test_restore_rules.py restores as a team's member.
    "restore": "cluster-admin",
}
"""The least role for each command, as the manual names it."""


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
    """`decube backups` for the user of a token, or else of the least role for each command."""

    def __init__(self, server: Orchestrator, namespace: str = "default", token: str = "") -> None:
        self._server, self._token = server, token
        self._options = ("-n", namespace)

    def _cli(self, *arguments: str) -> CompletedProcess[str]:
        if self._token:
            return with_token(self._server, self._token)("backups", *arguments)
        return logged_in(self._server, _ROLES[arguments[0]])("backups", *arguments)

    def run(self, *arguments: str, is_ok: bool = True) -> Any:  # noqa: ANN401 - decoded JSON
        """Run a command, and return its output."""
        done = self._cli(*arguments, *self._options, "-o", "json")
        assert (done.returncode == 0) is is_ok, done.stdout + done.stderr
        return json.loads(done.stdout)

    def text(self, *arguments: str) -> str:
        """Run a command that must succeed, and return what people see."""
        done = self._cli(*arguments, *self._options)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def error(self, *arguments: str) -> str:
        """Run a command that must fail, and return its message."""
        done = self._cli(*arguments, *self._options)
        assert done.returncode != 0, done.stdout
        return " ".join(done.stderr.split())

    def phases(self, *options: str) -> dict[str, str]:
        """Return the phase of each backup, by id."""
        return {backup["id"]: backup["phase"] for backup in self.run("list", *options)["backups"]}
