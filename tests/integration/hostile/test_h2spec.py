"""h2spec, the conformance suite of HTTP/2, against the ports that serve pages."""

from __future__ import annotations

import re
import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.support.access.secured import secure
from tests.support.tools import require
from tools.servers import NodeProcess

if TYPE_CHECKING:
    from pathlib import Path

# RFC 9113 has dropped this rule about priorities.
OBSOLETE = [
    "Sends HEADERS frame that depend on itself",
    "Sends PRIORITY frame that depend on itself",
]


@pytest.mark.slow
@pytest.mark.parametrize(("port", "path"), [("kubernetes", "/version"), ("rest", "/health")])
def test_only_obsolete_cases_of_h2spec_fail(tmp_path: Path, port: str, path: str) -> None:
    command = [str(require("h2spec")), "--tls", "--insecure", "--timeout=10", f"--path={path}"]
    with NodeProcess(tmp_path) as server:
        secure(server)
        server.ensure_started()
        command += ["--host=127.0.0.1", f"--port={server.ports[port]}"]
        report = subprocess.run(command, capture_output=True, text=True, check=False).stdout
        assert "panic" not in server.last_output()
    failures = report.partition("\nFailures:")[2]
    assert re.findall(r"\N{MULTIPLICATION SIGN} \d+: (.*)", failures) == OBSOLETE, failures
    assert "145 tests, 143 passed, 0 skipped, 2 failed" in failures
