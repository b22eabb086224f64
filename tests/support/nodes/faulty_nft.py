"""An `nft` that rejects some transactions, like one on a kernel that lacks a module."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from tests.support.tools import require

if TYPE_CHECKING:
    from pathlib import Path

    import pytest

_SCRIPT = """#!/bin/sh
case "$*" in *"-f -") ;; *) exec {nft} "$@" ;; esac
text=$(cat)
if printf '%s\\n' "$text" | grep -qEf {patterns}; then
  echo "/dev/stdin:1:1-9: Error: Could not process rule: Operation not supported" >&2
  exit 1
fi
printf '%s\\n' "$text" | {nft} "$@"
"""


class FaultyNft:
    """It is first on `PATH`, and passes everything else to the real program."""

    def __init__(self, directory: Path, patch: pytest.MonkeyPatch) -> None:
        self._patterns = directory / "rejected"
        self.reject()
        program = directory / "nft"
        program.write_text(_SCRIPT.format(nft=require("nft"), patterns=self._patterns))
        program.chmod(0o755)
        patch.setenv("PATH", f"{directory}:{os.environ['PATH']}")

    def reject(self, *patterns: str) -> None:
        """Reject the transactions with one of these regular expressions, and no others."""
        self._patterns.write_text("".join(f"{pattern}\n" for pattern in patterns))
