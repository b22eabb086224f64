"""`decube top`, the overview of the web page for terminals."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from tests.support.cli import Cli
from tests.support.orchestrator.server import Orchestrator

if TYPE_CHECKING:
    from pathlib import Path


def test_top_escapes_what_a_terminal_would_obey(tmp_path: Path) -> None:
    """The reason of a pod can be any text, and it was printed as it is."""
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        template = {"spec": {"schedulerName": "none"}}
        server.kubectl("run", "odd", "--image=a", f"--overrides={json.dumps(template)}")
        patch = json.dumps({"status": {"reason": "Odd\x9b2J"}})
        server.kubectl("patch", "pod", "odd", "--subresource=status", "-p", patch)
        cli = Cli({"DECUBE_ADDRESS": server.rest_address, "HOME": str(tmp_path)})
        assert r"default/odd: Odd\x9b2J" in cli("top").stdout
