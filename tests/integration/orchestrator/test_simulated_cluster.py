"""`decube simulate cluster` runs a server of its own."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from tests.support.cli import Cli

if TYPE_CHECKING:
    from pathlib import Path

MANIFEST = """\
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: team}
spec:
  replicas: 5
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers: [{name: web, image: web, resources: {requests: {cpu: 1}}}]
"""


def test_it_reports_what_finds_a_place(tmp_path: Path) -> None:
    file = tmp_path / "web.yaml"
    file.write_text(MANIFEST)
    environment = {"TMPDIR": str(tmp_path)}
    arguments = ("simulate", "cluster", "--count", "2", "--cpus", "2", "-f", str(file))
    done = Cli(environment, reason="the command runs a server of its own")(*arguments, "-o", "json")
    assert done.returncode == 0, done.stderr
    found = json.loads(done.stdout)
    assert (found["nodes"], found["pods"], found["running"]) == (2, 5, 4)
    ((reason, number),) = found["waiting"].items()
    assert (number, "2 Insufficient cpu" in reason) == (1, True)
    assert found["shares"]["cpu"] == {"total": 1, "fullest": 1, "emptiest": 1}
    assert list(tmp_path.iterdir()) == [file]
