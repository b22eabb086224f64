"""Settings of the job runner."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.node import NodeProcess

from decube.client.rest import RestClient
from decube.client.routes import JOBS
from decube.kit.errors import Unimplemented

if TYPE_CHECKING:
    from pathlib import Path


def test_disabled_jobs_cost_nothing(tmp_path: Path) -> None:
    """With `jobs.enabled: false` a server imports no code about jobs, and has no routes."""
    settings = {"DECUBE_JOBS_ENABLED": "false", "PYTHONPROFILEIMPORTTIME": "1"}
    with NodeProcess(tmp_path, **settings) as node:
        node.ensure_started()
        imported = node.log.read_text()
        assert "decube.parts.pods" in imported
        assert "decube.parts.jobs" not in imported
        with pytest.raises(Unimplemented):
            RestClient(node.rest_address, 10).call("GET", JOBS)
