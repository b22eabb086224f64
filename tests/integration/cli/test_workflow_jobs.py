"""The commands for workflows, with the example of the guide on real executors."""

from __future__ import annotations

import json
from contextlib import ExitStack, closing
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import COMMAND_SECONDS_MAX, Cli, press_ctrl_c
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.release import LABELS, Sites, traced_release
from tests.support.node import NodeProcess
from tests.support.users import executor_login, logged_in, turn_on_access_control
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

APPROVAL = {"groups": ["release"], "allow_requester": True}
TALK = ["sh", "-c", "while echo again; do sleep 0.05; done"]
JOBS = [
    {"name": "plain", "command": ["true"]},
    {
        "name": "inner",
        "max_running": 0,
        "steps": [
            {"name": "ask", "approval": APPROVAL},
            {"name": "say", "needs": ["ask"], "command": ["printf", r"one\ntwo"]},
        ],
    },
    {"name": "endless", "max_running": 1, "steps": [{"name": "talk", "command": TALK}]},
    {
        "name": "tidy",
        "steps": [
            {"name": "ask", "approval": APPROVAL},
            {"name": "clean", "when": "always", "command": TALK},
        ],
    },
    {"name": "outer", "steps": [{"name": "a", "job": "inner"}, {"name": "b", "job": "inner"}]},
    {
        "name": "chain",
        "steps": [
            {"name": "first", "command": ["printf", r"one\n\033]0;title\007\n"]},
            {"name": "second", "needs": ["first"], "command": ["sh", "-c", "echo two; exit 7"]},
        ],
    },
]


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    directory = tmp_path_factory.mktemp("workflows")
    with NodeProcess(directory) as node, ExitStack() as executors:
        node.ensure_started()
        turn_on_access_control(node)
        cli = logged_in(node, "admin")
        jobs = [*JOBS, traced_release(approvers="release")]
        done = cli("apply", "-f", "-", typed="\n---\n".join(map(json.dumps, jobs)))
        assert done.returncode == 0, done.stderr
        for name, label in LABELS.items():
            executor = executors.enter_context(
                closing(ExecutorProcess(directory / name, node.rest_address))
            )
            executor.name = name
            executor.start("--label", label, *executor_login(node, name))
        wait_until(
            lambda: cli("executor", "list").stdout.count("role=") == len(LABELS),
            "all executors are connected",
        )
        yield node


@pytest.fixture
def decube(server: NodeProcess) -> Cli:
    """Return a user who runs and approves workflows."""
    return logged_in(server, "edit", user="ann", group="release")


@pytest.fixture
def admin(server: NodeProcess) -> Cli:
    """Return a user who publishes them."""
    return logged_in(server, "admin")


def start(decube: Cli, *arguments: str, approvals: int = 1) -> str:
    run_id = decube("jobs", "run", *arguments).stdout.strip()
    wait_until(
        lambda: decube("jobs", "steps", run_id).stdout.count("AWAITING_APPROVAL") == approvals,
        "the run awaits its approvals",
    )
    return run_id


def test_a_release_is_rolled_back_and_retried(decube: Cli, tmp_path: Path) -> None:
    sites = Sites(tmp_path, broken="web-2")
    run_id = start(decube, "release", *map("=".join, sites.arguments().items()))
    sites.note_approval()
    approved = decube("jobs", "approve", run_id, "-m", "go")
    assert approved.stdout == f"step approve of run {run_id} approved\n"

    watched = decube("jobs", "steps", run_id, "--watch", "-o", "json")
    assert watched.returncode == 1
    assert "deploy/web-2: FAILED (exit code 1)\n" in watched.stderr
    sites.check(**json.loads(watched.stdout))
    assert "approved by ann: go" in decube("jobs", "status", run_id).stdout
    assert decube("jobs", "logs", run_id, "-f", "--machine", "web-2").stdout.splitlines() == [
        "[deploy/web-2] 2 is not healthy",
        "[rollback/web-2] serving shop 1",
    ]
    single = decube("jobs", "logs", run_id, "--step", "deploy", "--machine", "web-1")
    assert single.stdout == "serving shop 2\n"

    (tmp_path / "web-2" / "broken").unlink()
    retry_id = decube("jobs", "retry", run_id, "--from-failed").stdout.strip()
    watched = decube("jobs", "steps", retry_id, "--watch")
    assert watched.returncode == 0, watched.stderr
    assert f"build: SUCCEEDED (reused from {run_id}, on builder)\n" in watched.stdout
    assert [path.read_text() for path in tmp_path.glob("*/current/index.txt")] == ["shop 2\n"] * 5


def test_a_described_workflow_can_be_published_again(decube: Cli, admin: Cli) -> None:
    described = decube("jobs", "describe", "release", "-o", "yaml").stdout
    applied = admin("apply", "-f", "-", typed=described)
    assert applied.stdout == "job/release unchanged\n", applied.stderr


def test_steps_of_nested_workflows_are_named_by_their_paths(decube: Cli) -> None:
    run_id = start(decube, "outer", approvals=2)
    ambiguous = decube("jobs", "approve", run_id)
    assert ambiguous.returncode == 2
    assert "name one: a/ask, b/ask" in ambiguous.stderr
    assert decube("jobs", "reject", run_id, "b/ask").returncode == 0
    assert decube("jobs", "approve", run_id).returncode == 0
    assert decube("jobs", "logs", run_id, "-f").stdout == "[a/say] one\n[a/say] two\n"
    assert decube("jobs", "logs", run_id, "--step", "a/say").stdout == "one\ntwo"
    assert "b/ask: FAILED (rejected by" in decube("jobs", "steps", run_id, "-w").stdout

    for arguments, code, message in (
        (("approve", run_id), 5, "awaits approval"),
        (("logs", run_id, "--step", "c"), 3, "its steps are a, a/ask, a/say, b, b/ask, b/say"),
        (("logs", run_id, "--step", "a/ask"), 2, "has no log"),
        (("logs", run_id, "--machine", "other"), 3, 'did not use the machine "other"'),
        (("logs", run_id, "--attempt", "1"), 2, "needs one log"),
        (("steps", decube("jobs", "run", "plain").stdout.strip()), 2, "plain is not a workflow"),
    ):
        done = decube("jobs", *arguments)
        assert (done.returncode, message in done.stderr) == (code, True), done.stderr
        assert "POD" not in done.stderr


def test_waiting_prints_the_logs_and_exits_with_the_code_of_the_failed_step(decube: Cli) -> None:
    done = decube("jobs", "run", "chain", "--wait")
    assert done.returncode == 7
    assert done.stdout == "[first] one\n[first] \x1b]0;title\x07\n[second] two\n"
    assert "second: FAILED" in done.stderr

    terminal = decube.with_variables(TERM="xterm")
    code, shown = terminal.on_a_terminal("jobs", "run", "chain", "--wait", typed="")
    assert code == 7
    assert "[first] \\x1b]0;title\\x07" in shown
    last_tree = shown.rpartition("\x1b[J")[2]
    assert "\x1b[32mSUCCEEDED" in last_tree
    assert "\x1b[1;31mFAILED" in last_tree


def test_only_a_forced_cancellation_stops_the_clean_up(decube: Cli) -> None:
    """A request that the network made a client repeat stopped it."""
    run_id = start(decube, "tidy")
    for _ in range(2):
        assert decube("jobs", "cancel", run_id).returncode == 0
    wait_until(lambda: "again" in decube("jobs", "logs", run_id).stdout, "it cleans up")
    assert "RUNNING" in decube("jobs", "steps", run_id).stdout
    assert decube("jobs", "cancel", run_id, "--force").returncode == 0
    assert decube("jobs", "steps", run_id, "--watch").returncode == 130


def test_ctrl_c_only_stops_waiting_and_a_limit_is_named(decube: Cli) -> None:
    with decube.start("jobs", "run", "endless", "--wait") as first:
        assert first.stdout is not None
        assert first.stdout.readline() == "[talk] again\n"
        press_ctrl_c(first)
        errors = first.communicate(timeout=COMMAND_SECONDS_MAX)[1]
    run_id = errors.split()[2]
    assert first.returncode == 130
    assert f"run {run_id} continues" in errors
    second_id = decube("jobs", "run", "endless").stdout.strip()
    wait_until(lambda: "it waits: " in decube("jobs", "steps", second_id).stderr, "it is blocked")
    assert decube("jobs", "cancel", second_id, run_id).returncode == 0
    assert decube("jobs", "steps", run_id, "--watch").returncode == 130


def test_deleting_a_job_names_the_workflows_that_need_it(admin: Cli) -> None:
    """They, and their schedules, failed from then on without a warning."""
    part = {"name": "part", "command": ["true"]}
    whole = {"name": "whole", "steps": [{"name": "a", "job": "part"}]}
    admin("apply", "-f", "-", typed=f"{json.dumps(part)}\n---\n{json.dumps(whole)}")
    assert "is a step of workflows: whole\n" in admin("jobs", "delete", "part").stderr
    assert admin("jobs", "delete", "whole").stderr == ""


@pytest.mark.parametrize("command", ["jobs delete inside outside", "delete -f -"])
def test_a_workflow_that_is_deleted_with_its_job_is_not_named(admin: Cli, command: str) -> None:
    """All jobs were listed after each deletion, which was also slow."""
    inside = {"name": "inside", "command": ["true"]}
    outside = {"name": "outside", "steps": [{"name": "a", "job": "inside"}]}
    files = f"{json.dumps(inside)}\n---\n{json.dumps(outside)}"
    admin("apply", "-f", "-", typed=files)
    done = admin(*command.split(), typed=files)
    assert (done.returncode, done.stderr) == (0, "")


def test_an_approval_that_guards_nothing_is_a_warning(decube: Cli, admin: Cli) -> None:
    tidy = json.dumps(next(job for job in JOBS if job["name"] == "tidy"))
    for done in (admin("apply", "-f", "-", typed=tidy), decube("jobs", "describe", "tidy")):
        assert done.returncode == 0
        assert "warning: approval ask guards nothing" in done.stderr


def test_a_retry_with_a_parameter_starts_nothing(decube: Cli) -> None:
    """It ran the old value with its approval, and then rejected the word."""
    run_id = decube("jobs", "run", "plain").stdout.strip()
    decube("jobs", "cancel", run_id)
    done = decube("jobs", "retry", run_id, "version=2")
    assert (done.returncode, done.stdout) == (2, "")
    assert "keeps the parameters" in done.stderr


ROLLOUT = """
name: rollout
env_vars: {args: [{name: regions}]}
steps:
  - name: plan
    for_each: {parameter: regions, separator: ",", parallel_max: 1}
    outputs: [PODS]
    command: [sh, -c, 'echo "PODS=0$ITEM_INDEX" >> "$DECUBE_OUTPUTS"']
  - name: ask
    needs: [plan]
    approval:
      groups: [release]
      allow_requester: true
      message: Replace ${plan.PODS} in ${regions}?
      parameters: [{name: percent, type: integer, required: true}]
  - name: apply
    needs: [ask]
    job: region
    for_each: {items: [1.10, no], name: version, parallel_max: 1}
    inputs: [{step: ask, value: percent}, {step: plan, value: PODS}]
---
name: region
env_vars: {args: [{name: version}, {name: percent}, {name: PODS}]}
steps: [{name: say, command: [sh, -c, 'echo "$version $percent $PODS"']}]
"""


def test_a_loop_is_approved_with_values_and_restarted(decube: Cli, admin: Cli) -> None:
    region_first = "\n---\n".join(reversed(ROLLOUT.split("\n---\n")))
    assert admin("apply", "-f", "-", typed=region_first).stderr == ""
    run_id = start(decube, "rollout", "regions=eu,us")
    shown = decube("jobs", "steps", run_id).stderr.splitlines()
    assert shown[:5] == [
        "decube: step ask awaits approval: Replace eu: 00, us: 01 in eu,us?",
        "  parameter regions=eu,us",
        "  output of plan/eu: PODS=00",
        "  output of plan/us: PODS=01",
        "  asks for percent: required; integer",
    ]
    for words, candidates in (
        (("approve", run_id), ["ask", "percent="]),
        (("retry", run_id, "--from-step"), ["plan", "ask", "apply"]),
    ):
        completed = decube("__complete", "words", "jobs", *words, "").stdout.splitlines()
        assert [line.partition("\t")[0] for line in completed] == candidates
    awaiting = ("jobs", "runs", "--state", "awaiting_approval", "--job", "rollout", "-o", "name")
    assert decube(*awaiting).stdout == f"run/{run_id}\n"
    for values, code in (((), 2), (("percent=x",), 2), (("percent=05",), 0)):
        assert decube("jobs", "approve", run_id, *values).returncode == code
    assert decube(*awaiting).stdout == ""
    lines = [f'[apply/{item}/say] {item} 05 {{"eu":"00","us":"01"}}' for item in ("1.10", "no")]
    assert decube("jobs", "logs", run_id, "-f").stdout.splitlines() == lines
    assert decube("jobs", "logs", run_id, "--item", "no").stdout.splitlines() == lines[1:]

    assert decube("jobs", "retry", run_id, "--from-step", "aply").returncode == 2
    restart = decube("jobs", "retry", run_id, "--from-step", "apply", "--wait")
    assert (restart.returncode, restart.stdout.splitlines()) == (0, lines)
    assert f"(reused from {run_id}, approved by ann with percent=05)" in restart.stderr


def test_after_the_time_limit_a_clean_up_names_the_step(decube: Cli, admin: Cli) -> None:
    report = ["sh", "-c", 'echo "$FAILED_STEP $FAILED_STEP_STATE"']
    steps = [
        {"name": "wait", "command": ["sleep", "600"]},
        {"name": "report", "when": "always", "command": report},
    ]
    job = {"name": "hurried", "workflow_timeout_seconds": 1, "steps": steps}
    admin("apply", "-f", "-", typed=json.dumps(job))
    done = decube("jobs", "run", "hurried", "--wait")
    assert (done.returncode, done.stdout) == (124, "[report] wait TIMED_OUT\n")


def test_an_output_arrives_unchanged_or_fails_its_step(decube: Cli, admin: Cli) -> None:
    """An output that contained a secret was handed on with `***` in it."""
    write = ["sh", "-c", 'echo "FILE=$database.gz" >> "$DECUBE_OUTPUTS"']
    taken = [{"step": "dump", "value": "FILE"}]
    steps = [
        {"name": "dump", "outputs": ["FILE"], "command": write},
        {"name": "upload", "needs": ["dump"], "inputs": taken, "command": ["printenv", "FILE"]},
    ]
    variables = {"args": [{"name": "database"}], "secrets": [{"name": "PASSWORD"}]}
    admin(
        "apply",
        "-f",
        "-",
        typed=json.dumps({"name": "dump", "env_vars": variables, "steps": steps}),
    )
    admin("jobs", "secrets", "set", "dump", "PASSWORD", typed="postgres")
    assert decube("jobs", "run", "dump", "database=***", "--wait").stdout == "[upload] ***.gz\n"
    done = decube("jobs", "run", "dump", "database=postgres", "--wait")
    assert (done.returncode, done.stdout) == (1, "")
    assert "its output FILE contains a secret" in done.stderr
