"""Generated pages match the code."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from decube.kit.errors import ERROR_MAPPINGS
from decube.kit.exit_codes import MEANINGS, ExitCode

ROOT = Path(__file__).resolve().parents[3]


def test_the_generated_pages_are_current() -> None:
    command = [sys.executable, ROOT / "tools" / "gendocs.py", "--check"]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
    assert done.returncode == 0, done.stdout + done.stderr


def test_every_reason_not_to_start_has_its_own_exit_code() -> None:
    shared = {response.exit_code for response in ERROR_MAPPINGS.values()}
    assert set(MEANINGS) == set(ExitCode)
    assert not shared & {int(code) for code in ExitCode}
