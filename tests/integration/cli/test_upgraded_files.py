"""Secrets that the commands of a9347073 have written."""

from __future__ import annotations

import json
import os
import subprocess
from contextlib import closing
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import Cli
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.node import DECUBE, NodeProcess, QuickEtcd
from tests.support.old_release import extract_old_program

if TYPE_CHECKING:
    from pathlib import Path


PEM = "-----BEGIN OPENSSH PRIVATE KEY-----\nabc\n-----END OPENSSH PRIVATE KEY-----"


@pytest.fixture(scope="module")
def old_program(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return extract_old_program(tmp_path_factory.mktemp("release"))


def run_old(program: Path, cli: Cli, *arguments: str, typed: str = "") -> None:
    environment = {**os.environ, **cli.environment}
    subprocess.run([program, *arguments], input=typed, env=environment, text=True, check=True)


def test_an_ssh_key_gets_its_line_break_back(old_program: Path, tmp_path: Path) -> None:
    """It had to be set again."""
    secrets = [{"name": "OLD"}, {"name": "NEW"}]
    job = {"name": "a", "command": ["sh", "-c", "echo ${#OLD} ${#NEW}"]}
    with QuickEtcd(tmp_path) as etcd:
        etcd.ensure_started()
        store = {"DECUBE_STORE_BACKEND": "etcd", "DECUBE_STORE_ENDPOINTS": etcd.etcd_address}
        with NodeProcess(tmp_path, **store) as server:
            environment = {"DECUBE_ADDRESS": server.rest_address, "HOME": str(tmp_path)}
            cli = Cli(environment, reason="the subject is what an old program has stored")
            server.command[0] = str(old_program)
            server.ensure_started()
            definition = json.dumps({**job, "env_vars": {"secrets": secrets}})
            run_old(old_program, cli, "jobs", "create", "-f", "-", typed=definition)
            run_old(old_program, cli, "jobs", "secrets", "set", "a", "OLD", typed=PEM + "\n")
            assert server.stop() == 0
            server.command[0] = str(DECUBE)
            server.ensure_started()
            assert cli("jobs", "secrets", "set", "a", "NEW", typed=PEM).returncode == 0
            with closing(ExecutorProcess(tmp_path / "executor", server.rest_address)) as executor:
                executor.start()
                done = cli("jobs", "run", "a", "--wait")
    assert f"{len(PEM) + 1} {len(PEM)}\n" in done.stdout, done.stderr
