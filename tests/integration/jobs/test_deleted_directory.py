"""An executor whose data directory is deleted while it runs."""

from __future__ import annotations

import json
import shutil
from contextlib import closing
from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.users import executor_login, logged_in, turn_on_access_control
from tools.servers import NodeProcess

from decube.kit.exit_codes import ExitCode

if TYPE_CHECKING:
    from pathlib import Path


@pytest.mark.parametrize("is_emptied", [False, True])
def test_it_exits_and_can_start_again(tmp_path: Path, *, is_emptied: bool) -> None:
    """It stayed connected, and failed each run that it took."""
    with (
        NodeProcess(tmp_path) as server,
        closing(ExecutorProcess(tmp_path / "executor", server.rest_address)) as executor,
    ):
        server.ensure_started()
        turn_on_access_control(server)
        login = executor_login(server, executor.name)
        executor.start(*login)
        admin, decube = logged_in(server, "admin"), logged_in(server, "edit")
        admin("jobs", "create", "-f", "-", typed=json.dumps({"name": "a", "command": ["true"]}))
        assert decube("jobs", "run", "a", "--wait").returncode == 0
        shutil.rmtree(executor.directory.rename(tmp_path / "deleted"), ignore_errors=True)
        if is_emptied:
            (executor.directory / "trash").mkdir(parents=True, exist_ok=True)
        assert executor.wait() == ExitCode.DATA_DIRECTORY_NOT_WRITABLE
        assert "was deleted" in executor.output.read_text()
        executor.start(*login)
        assert decube("jobs", "run", "a", "--wait").returncode == 0
