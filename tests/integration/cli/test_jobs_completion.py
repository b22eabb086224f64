"""Completion of the arguments of every `decube jobs` command, in real shells."""

from __future__ import annotations

import json
import shlex
from typing import TYPE_CHECKING

import pytest
from tests.integration.cli.test_completion import BASH, run_shell
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import executor_login, logged_in, turn_on_access_control
from tests.support.waiting import wait_until
lazy from tests.support.cli import Cli

from decube.cli.completion_candidates import completion_candidates

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

JOB = {
    "name": "deploy",
    "choose_machines": {},
    "env_vars": {
        "secrets": [{"name": "KEY"}],
        "args": [
            {"name": "space", "choices_from": {"kind": "namespaces"}},
            {"name": "notes", "type": "file"},
        ],
    },
    "steps": [
        {"name": "ask", "approval": {"groups": ["ops"]}},
        {"name": "roll", "needs": ["ask"], "command": ["true"], "fan_out": {}},
    ],
}
JOB_LINES = (
    *("run", "run --wait", "runs --job", "schedule create nightly", "triggers create on-push"),
    *("describe", "describe --job-name", "execute --job-name", "machines", "template", "delete"),
    *("secrets list", "secrets set", "secrets remove", "triggers update hook"),
)
RUN_LINES = (
    *("status", "logs", "logs -f", "files", "download", "cancel", "retry", "retry -w", "steps"),
    *("approve", "reject", "getlogs --job-id"),
)
OTHER_LINES = {
    **{
        f"schedule {verb} ni": "nightly"
        for verb in ("describe", "pause", "resume", "trigger", "remove")
    },
    **{
        f"triggers {verb} ho": "hook"
        for verb in ("describe", "pause", "resume", "rotate", "remove", "update")
    },
    **dict.fromkeys(
        ("run deploy sp", "run job/deploy sp", "schedule create a deploy sp"), "space="
    ),
    **dict.fromkeys(
        ("execute --job-name deploy --args sp", "triggers create a deploy --from-payload sp"),
        "space=",
    ),
    "run deploy space=def": "space=default",
    "run deploy --upload no": "notes=",
    "run deploy --machine we": "web1",
    "machines deploy --machine-selector zo": "zone=a",
    "secrets set deploy K": "KEY",
    "approve {run} a": "ask",
    "logs {run} --step r": "roll",
    "retry {run} --from-step r": "roll",
}
IN_SHELLS = ("run dep", "schedule create nightly dep", "run deploy --machine we", "logs -f {start}")
# Stands in for the completion system, which needs a terminal, and prints what it is given.
ZSH = """
compdef() { :; }
compset() { :; }
compadd() { print -l -- $names; }
complete_line() { words=(${(z)1}); CURRENT=$#words; _cyclopts_decube; }
"""


@pytest.fixture(scope="module")
def decube(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cli]:
    directory = tmp_path_factory.mktemp("completion")
    with Orchestrator(directory) as node:
        node.ensure_started()
        turn_on_access_control(node)
        cli = logged_in(node, "admin")
        (file := directory / "job.json").write_text(json.dumps(JOB))
        executor = ExecutorProcess(directory / "executor", node.rest_address)
        executor.name = "web1"
        executor.start("--label", "zone=a", *executor_login(node, executor.name))
        try:
            for line in (
                f"create -f {file}",
                "schedule create nightly deploy --cron @yearly",
                "triggers create hook deploy",
                "run deploy",
            ):
                assert cli("jobs", *line.split()).returncode == 0
            wait_until(lambda: "web1" in cli("jobs", "machines", "deploy").stdout, "an executor")
            yield logged_in(node, "edit")
        finally:
            executor.close()


@pytest.fixture(scope="module")
def expected(decube: Cli) -> dict[str, str]:
    """Return the only candidate for each line after `decube jobs`."""
    run = decube("jobs", "runs", "-o", "name").stdout.strip().removeprefix("run/")
    lines = {f"{line} dep": "deploy" for line in JOB_LINES} | OTHER_LINES
    lines |= {f"{line} {{start}}": run for line in RUN_LINES}
    return {line.format(run=run, start=run[:3]): word for line, word in lines.items()}


def test_every_command_has_candidates(
    decube: Cli, expected: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only a few commands completed the name of a job, and `jobs run` was not among them."""
    for name, value in decube.environment.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr("decube.cli.completion_candidates.TIMEOUT_S", 30.0)
    found = {
        line: " ".join(word for word, _ in completion_candidates(["jobs", *line.split()]))
        for line in expected
    }
    assert found == expected


@pytest.mark.parametrize(
    "shell",
    ["bash", *(pytest.param(name, marks=pytest.mark.requires(name)) for name in ("fish", "zsh"))],
)
def test_shells_offer_them(
    decube: Cli, expected: dict[str, str], shell: str, tmp_path: Path
) -> None:
    lines = [line.format(start=expected_run(expected)[:3]) for line in IN_SHELLS]
    (script := tmp_path / "script").write_text(decube("completion", "print", shell).stdout)
    call = "complete -C" if shell == "fish" else "complete_line"
    calls = (f"{call} {shlex.quote(f'decube jobs {line}')}" for line in lines)
    program = "\n".join(({"bash": BASH, "zsh": ZSH}.get(shell, ""), f"source {script}", *calls))
    printed = run_shell(decube, shell, "-c", program)
    assert [line.partition("\t")[0] for line in printed] == [expected[line] for line in lines]


def expected_run(expected: dict[str, str]) -> str:
    return next(word for word in expected.values() if word.isdigit())
