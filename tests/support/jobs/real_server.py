"""A real server with the interface of the fake one, so that both pass the same tests."""

from __future__ import annotations

import http.client
import itertools
from typing import TYPE_CHECKING, Any

from tests.support.jobs.fake_server import FINAL
from tests.support.waiting import wait_until

from decube.client.local_token import with_local_token
from decube.client.rest import RestClient
from decube.client.routes import JOBS

if TYPE_CHECKING:
    from tests.support.node import NodeProcess

_RUNS = "/api/v1/runs"


class RealRun:
    """A run as the server shows it now."""

    def __init__(self, client: RestClient, run_id: str) -> None:
        self.id = run_id
        self._client = client

    def _get(self) -> Any:  # noqa: ANN401 - what JSON holds
        return self._client.call("GET", f"{_RUNS}/{self.id}")["run"]

    @property
    def state(self) -> str:
        """The state of the run."""
        return str(self._get()["state"])

    @property
    def exit_code(self) -> int | None:
        """The exit code of the last attempt."""
        return self._get()["exit_code"]  # type: ignore[no-any-return]

    @property
    def reason(self) -> str:
        """Why it has this state."""
        return str(self._get()["reason"])

    @property
    def attempt(self) -> int:
        """The number of the current attempt."""
        return int(self._get()["attempt"])

    @property
    def log(self) -> bytes:
        """The log of the current attempt."""
        return self.log_and_headers()[0]

    def log_and_headers(self) -> tuple[bytes, http.client.HTTPMessage]:
        """Read the log, which is not JSON."""
        to = self._client.destination
        connection = http.client.HTTPConnection(to.host, to.port, timeout=30)
        headers = {"authorization": f"Bearer {self._client.token}"}
        connection.request("GET", f"{_RUNS}/{self.id}/log", headers=headers)
        response = connection.getresponse()
        try:
            return response.read(), response.headers
        finally:
            connection.close()


class RealJobServer:
    """Publishes a job for each run."""

    def __init__(self, node: NodeProcess) -> None:
        self.address = node.rest_address
        self.runs: dict[str, RealRun] = {}
        self.client = with_local_token(RestClient(self.address, 30))
        self._names = itertools.count(1)

    def submit(
        self,
        *command: str,
        environment: dict[str, str] | None = None,
        secret_names: tuple[str, ...] = (),
        **fields: Any,  # noqa: ANN401 - of a job
    ) -> RealRun:
        """Publish a job and queue a run of it."""
        name, variables = f"job-{next(self._names)}", environment or {}
        parameters = [
            {"name": variable, "secret": variable in secret_names} for variable in variables
        ]
        what: dict[str, Any] = {"command": command} if command else {"image_name": "none"}
        job = {"name": name, "env_vars": {"args": parameters}, "on_lost": "retry"}
        job |= what | fields
        self.client.call("POST", JOBS, body=job)
        body = {"job": name, "arguments": variables}
        run_id = self.client.call("POST", _RUNS, body=body)["run"]["id"]
        run = self.runs[run_id] = RealRun(self.client, run_id)
        return run

    def cancel(self, run: RealRun) -> None:
        """Ask the run's executor to stop it."""
        self.client.call("POST", f"{_RUNS}/{run.id}/cancel")

    def wait(self, run: RealRun, *states: str) -> RealRun:
        """Wait until a run has one of the states, by default a final one and its whole log."""
        wait_until(lambda: run.state in (states or FINAL), "the state of the run")
        if not states:
            wait_until(
                lambda: run.log_and_headers()[1]["decube-log-complete"] == "true",
                "the log is complete",
            )
        return run
