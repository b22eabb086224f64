"""The API commands of the guide to leases work without changes."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import COMMAND_SECONDS_MAX

if TYPE_CHECKING:
    from tests.support.node import NodeProcess

GUIDE = Path(__file__).resolve().parents[3] / "docs/guides/leases.md"


@pytest.mark.requires("curl")
def test_a_lease_is_created_renewed_and_deleted(node: NodeProcess) -> None:
    """The guide renewed a lease by `$ID`, which no command had set."""
    node.ensure_started()
    _, _, section = GUIDE.read_text().partition("\n## Use the API\n")
    commands = re.search(r"```sh\n(.*?)```", section, flags=re.DOTALL)
    assert commands is not None
    done = subprocess.run(
        ["bash", "-eu", "-c", commands[1].replace("localhost:8080", node.rest_address)],
        capture_output=True,
        text=True,
        check=True,
        timeout=COMMAND_SECONDS_MAX,
    )
    renewed, deleted = done.stdout.splitlines()
    assert '"holder":"worker-1"' in renewed
    assert deleted == '{"deleted":true}'
