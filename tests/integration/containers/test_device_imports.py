"""A node without devices does not load their code."""

from __future__ import annotations

import subprocess
import sys

SCRIPT = "import sys, decube.agent.process; print(*(m for m in sys.modules if '.devices.' in m))"


def test_an_agent_imports_only_the_entry_to_devices() -> None:
    loaded = subprocess.check_output([sys.executable, "-c", SCRIPT], text=True).split()
    assert sorted(loaded) == ["decube.agent.devices.activation", "decube.agent.devices.types"]
