"""mypy rejects a misspelled field of a Kubernetes object, however it is accessed."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PROGRAM = """
from decube.kube.api import Pod
def misspelled(pod: Pod) -> None:
    print(pod["spec"]["nodeName"], pod["spec"].get("nodeName"), "nodeName" in pod["spec"])
    print(pod["spec"]["indexed"])
    if pod["spec"].get("fetched"):
        pod["spec"]["assigned"] = "a"
    if "tested" in pod["spec"]:
        pod["spec"] = {"constructed": "a"}
"""


def test_misspelled_fields_fail_the_type_check(tmp_path: Path) -> None:
    program = tmp_path / "misspelled.py"
    program.write_text(PROGRAM)
    checked = subprocess.run(
        [sys.executable, "-m", "mypy", program],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    rejected = set(re.findall(r'misspelled.py:\d+: error: .*key "(\w+)"', checked.stdout))
    assert rejected == {"indexed", "fetched", "assigned", "tested", "constructed"}, checked.stdout
