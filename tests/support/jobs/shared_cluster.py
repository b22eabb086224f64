"""A server with the orchestrator and access control, whose executors serve namespaces."""

from __future__ import annotations

import json
import tempfile
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import with_token
from tests.support.waiting import wait_until

from decube.client.local_token import with_local_token
from decube.client.rest import RestClient
from decube.client.routes import ACCESS, EXECUTORS, RUNS

if TYPE_CHECKING:
    from collections.abc import Iterator


class SharedCluster:
    """The administrator's view. Jobs of all users can enter `directory`."""

    def __init__(self, node: Orchestrator, directory: Path, stack: ExitStack) -> None:
        self.node, self.directory, self._stack = node, directory, stack
        self.rest = with_local_token(RestClient(node.rest_address, 30))
        self.rest.token = self.rest.call("POST", f"{ACCESS}/init", body={"user": "ada"})["token"]
        self.rest.call("PUT", ACCESS, body={"is_on": True})
        self._cli = with_token(node, self.rest.token)

    def cli(self, *arguments: str, typed: str = "", is_ok: bool = True) -> str:
        """Run a command, and return its output, or its errors if it must fail."""
        done = self._cli(*arguments, typed=typed)
        assert (done.returncode == 0) is is_ok, done.stdout + done.stderr
        return (done.stdout if is_ok else done.stderr).strip()

    def publish(self, name: str, script: str = "", *, is_ok: bool = True, **fields: object) -> str:
        """Publish a job with a shell script, or a workflow."""
        job = {"name": name, **({"command": ["sh", "-c", script]} if script else {}), **fields}
        return self.cli("jobs", "create", "-f", "-", typed=json.dumps(job), is_ok=is_ok)

    def token(self, executor: str, *grants: str) -> str:
        """Create the token of an executor."""
        options = ("--executor", executor, *grants, "-o", "json")
        return str(json.loads(self.cli("access", "tokens", "create", *options))["token"])

    def start_executor(self, *grants: str, options: tuple[str, ...] = ()) -> ExecutorProcess:
        """Start an executor with a token file that all users can read."""
        parent = Path(tempfile.mkdtemp(dir=self.directory))
        parent.chmod(0o755)
        executor, file = ExecutorProcess(parent / "data", self.node.rest_address), parent / "token"
        file.write_text(self.token(executor.name, *grants))
        file.chmod(0o644)
        self._stack.callback(executor.close)
        executor.start("--token-file", str(file), *options)
        wait_until(lambda: executor.name in self.namespaces_by_executor(), "it is connected")
        return executor

    def namespaces_by_executor(self) -> dict[str, list[str]]:
        """Return what each connected executor serves."""
        executors = self.rest.call("GET", EXECUTORS)["executors"]
        return {executor["name"]: executor["namespaces"] for executor in executors}

    def run(self, run_id: str) -> dict[str, Any]:
        """Read a run."""
        return dict(self.rest.call("GET", f"{RUNS}/{run_id}")["run"])

    def wait_for(self, run_id: str, state: str) -> None:
        """Wait until a run has a state."""
        wait_until(lambda: self.run(run_id)["state"] == state, f"the run is {state}")


@contextmanager
def shared_cluster(directory: Path) -> Iterator[SharedCluster]:
    """Start the server, and end it and all executors with the context."""
    with ExitStack() as stack:
        node = stack.enter_context(Orchestrator(directory))
        node.environment["DECUBE_JOBS_GIT_ALLOWED_NETWORKS"] = "127.0.0.1/32"
        node.ensure_started()
        # Not below /tmp, which the jobs of teams do not see anyway.
        parent = "/run" if Path("/run").stat().st_uid == directory.stat().st_uid else None
        shared = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=parent)))
        shared.chmod(0o1777)
        yield SharedCluster(node, shared, stack)
