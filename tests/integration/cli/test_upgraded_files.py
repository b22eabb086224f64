"""Secrets and completion scripts that the commands of a9347073 have written."""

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

from decube.cli.completion import completion_script

if TYPE_CHECKING:
    from pathlib import Path

    from decube.cli.completion import Shell

PEM = "-----BEGIN OPENSSH PRIVATE KEY-----\nabc\n-----END OPENSSH PRIVATE KEY-----"
SCRIPTS: dict[Shell, str] = {
    "bash": ".local/share/bash-completion/completions/decube",
    "zsh": ".zsh/completions/_cyclopts_decube",
    "fish": ".config/fish/completions/decube.fish",
}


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
            cli = Cli({"DECUBE_ADDRESS": server.rest_address, "HOME": str(tmp_path)})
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


@pytest.mark.slow  # that release needs seconds to generate each script
def test_outdated_completion_scripts_are_replaced(old_program: Path, tmp_path: Path) -> None:
    """They listed the commands of their release until `completion install` ran again."""
    cli = Cli({"HOME": str(tmp_path), "ZSH": "", "ZSH_CUSTOM": ""})
    for shell in SCRIPTS:
        run_old(old_program, cli, "completion", "install", shell, "--no-startup")
    bash = tmp_path / SCRIPTS["bash"]
    old, mode = bash.read_text(), bash.stat().st_mode
    assert cli("version").stderr == ""
    assert bash.read_text() == old

    code, shown = cli.on_a_terminal("version", typed="")
    assert (code, shown.count("replaced the outdated completion script")) == (0, 3)
    for shell, path in SCRIPTS.items():
        assert (tmp_path / path).read_text() == completion_script(shell)
    assert bash.stat().st_mode == mode

    changed = old + "alias d=decube\n"
    for text, expected in ((old, completion_script("bash")), (changed, changed)):
        bash.write_text(text)
        assert cli("__complete", "bash", "decube vers").stdout == "version\n"
        assert bash.read_text() == expected
