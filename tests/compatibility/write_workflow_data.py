"""Writes all that `write_cluster_data.py` does, and workflows, with a rotated cluster secret.

    python -m tests.compatibility.write_workflow_data tests/compatibility/released/039e062e

This was run on that version; `test_workflow_data.py` opens the result with today's code. Nothing in
it expires. Its keys and tokens belong to no other server.
"""

from __future__ import annotations

import json
import sys
import tarfile
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any

from tests.compatibility import write_cluster_data
from tests.compatibility.write_cluster_data import ENGINES, decube, server_in
from tests.support.cli import Cli
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.orchestrator.server import Orchestrator

WORKFLOW = """
name: release
env_vars:
  args: [{name: version, required: true}]
  secrets: [{name: DEPLOY_KEY}]
steps:
  - name: build
    outputs: [BUILD]
    results: [app.txt]
    command:
      - sh
      - -ec
      - |
        echo "shop $version" > "$DECUBE_RESULTS/app.txt"
        echo "BUILD=b$version" >> "$DECUBE_OUTPUTS"
        echo "built $version"
  - name: approve
    needs: [build]
    approval: {groups: [release-managers], timeout_seconds: 0}
  - name: deploy
    needs: [approve]
    inputs: [{step: build, file: app.txt, name: APP}, {step: build, value: BUILD}]
    command: [sh, -ec, 'echo "$(cat "$APP") as $BUILD with a key of ${#DEPLOY_KEY} characters"']
"""


@contextmanager
def executor_of(server: Orchestrator, tokens: dict[str, str]) -> Iterator[None]:
    """Run the executor that has a token."""
    executor = ExecutorProcess(server.directory / "executor", server.rest_address)
    executor.name = "build-1"
    executor.start(environment={"DECUBE_TOKEN": tokens["build-1"]})
    try:
        yield
    finally:
        executor.stop()


def wait_for_step(server: Orchestrator, token: str, run: str, step: str, state: str) -> None:
    """Wait until a step of a run has a state."""

    def has_state() -> bool:
        rows = decube(server, token, "jobs", "steps", run).splitlines()
        return [step, state] in (row.split()[:2] for row in rows)

    wait_until(has_state, f"{step} is {state}")


def write_workflows(server: Orchestrator, tokens: dict[str, str]) -> dict[str, str]:
    """Write a run that succeeded, a rejected one, and one that waits. Returns their ids."""
    ada = tokens["ada"]
    create = ("access", "tokens", "create", "rita", "--group=release-managers", "-o", "json")
    tokens["rita"] = json.loads(decube(server, ada, *create))["token"]
    decube(server, ada, "access", "grant", "edit", "--user=rita")
    (server.directory / "release.yaml").write_text(WORKFLOW)
    decube(server, ada, "jobs", "create", "-f", str(server.directory / "release.yaml"))
    decube(server, ada, "jobs", "secrets", "set", "release", "DEPLOY_KEY", typed="9-letters")
    runs = {}
    with executor_of(server, tokens):
        for version, name in enumerate(("succeeded", "rejected", "waiting"), 1):
            runs[name] = decube(server, ada, "jobs", "run", "release", f"version={version}").strip()
            wait_for_step(server, ada, runs[name], "approve", "AWAITING_APPROVAL")
        decube(server, tokens["rita"], "jobs", "approve", runs["succeeded"], "--comment=tested")
        decube(server, tokens["rita"], "jobs", "reject", runs["rejected"], "--comment=not today")
        wait_for_step(server, ada, runs["succeeded"], "deploy", "SUCCEEDED")
        wait_for_step(server, ada, runs["rejected"], "deploy", "SKIPPED")
    return runs


def cluster_secret(server: Orchestrator, *arguments: str) -> str:
    """Run a command of `decube cluster-secret` on the server's machine, and return its output."""
    done = Cli()("cluster-secret", *arguments, "--data-dir", str(server.directory / "data"))
    assert done.returncode == 0, done.stderr
    return done.stdout


def state(server: Orchestrator, token: str, runs: dict[str, str]) -> dict[str, Any]:
    """Return what the server has, as its clients see it."""
    return write_cluster_data.state(server, token) | {
        "steps": {
            name: json.loads(decube(server, token, "jobs", "steps", run, "-o", "json"))
            for name, run in runs.items()
        },
        "logs": {name: decube(server, token, "jobs", "logs", run) for name, run in runs.items()},
    }


def main(target: Path) -> None:
    """Write `ENGINE.tar.xz`, and `ENGINE.json` with what is in it."""
    for engine in ENGINES:
        with TemporaryDirectory() as scratch, server_in(Path(scratch), engine) as server:
            server.command.remove("--orchestrator")  # With it, the etcd port lets nobody add users.
            server.ensure_started()
            write_cluster_data.write_etcd_users(server)
            server.stop()
            server.command.append("--orchestrator")
            server.ensure_started()
            tokens = write_cluster_data.write(server)
            secrets = {"everything": cluster_secret(server, "show")}
            cluster_secret(server, "rotate")
            secrets["workflows"] = cluster_secret(server, "show")
            runs = write_workflows(server, tokens)
            decube(server, tokens["ada"], "snapshots", "create", "workflows")
            found = {"tokens": tokens, "runs": runs, "secrets_of_snapshots": secrets}
            found["state"] = state(server, tokens["ada"], runs)
            text = json.dumps(found, indent=1, ensure_ascii=False, sort_keys=True)
            (target / f"{engine}.json").write_text(text + "\n")
            server.stop()
            with tarfile.open(target / f"{engine}.tar.xz", "w:xz") as archive:
                archive.add(Path(scratch) / "data", "data")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
