"""Runs `decube status operations`, and makes operations that stay unfinished."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from decube.kit.clock import SystemClock
from decube.kube import kinds

if TYPE_CHECKING:
    from datetime import timedelta

    from tests.support.cli import Cli
    from tests.support.orchestrator.teams import Member


def operations(cli: Cli, *arguments: str) -> Any:  # noqa: ANN401 - decoded JSON
    """Run a command that must succeed, and return its output."""
    return json.loads(cli.succeed("status", "operations", *arguments, "-o", "json"))


def operations_error(cli: Cli, *arguments: str) -> tuple[int, str]:
    """Run a command that must fail, and return its exit code and its message."""
    done = cli("status", "operations", *arguments)
    assert done.returncode != 0, done.stdout
    return done.returncode, " ".join(done.stderr.split())


def leave_deployment(member: Member, application: str, silence: timedelta) -> str:
    """Store what `decube deploy` has written when it last renewed its lock. Return the id."""
    revision = {
        "application": application,
        "namespace": member.namespace,
        "objects": [],
        "number": 1,
        "state": "deploying",
        "updated": (SystemClock().now() - silence).isoformat(),
    }
    labels = {"decube.io/application": application, "decube.io/application-revision": "1"}
    name, data = f"{application}.revision-1", {"revision": json.dumps(revision)}
    assert member.create(kinds.CONFIG_MAPS, name, metadata={"labels": labels}, data=data).is_ok
    return name


def request_reboot(root: Member) -> str:
    """Create a machine plan whose command is gone before the start. Return the id."""
    created = root.send("POST", "/decube/v1/machine-plan", {"work": {"action": "reboot"}})
    assert created.is_ok
    return str(created.body["id"])
