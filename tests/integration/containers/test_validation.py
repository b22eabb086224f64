"""The simulated runtime passes Kubernetes' validation suite wherever containerd does."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.peers import peer
from tools.runtime_reports import compare
from tools.runtime_validation import run

if TYPE_CHECKING:
    from pathlib import Path


@pytest.mark.slow  # ten minutes
@pytest.mark.timeout(3600)
def test_the_simulated_runtime_passes_where_containerd_does(tmp_path: Path) -> None:
    peer("critest")
    real, own = (run(kind, tmp_path / kind, "") for kind in ("containerd", "simulated"))
    found = compare(real, own)
    assert found.both
    assert not found.lost
