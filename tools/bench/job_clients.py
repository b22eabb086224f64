"""Clients of the job runner that cost little."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec

from decube.client.http_client import HttpClient, Request
from decube.client.responses import error_from_response
from decube.client.rest import RestClient
from decube.jobs.protocol import Registration, Report, ReportedState, Session, Work, WorkRequest

if TYPE_CHECKING:
    from collections.abc import Callable

BATCH = 100
TIMEOUT_S = 60.0
OK_BELOW = 300
WAIT_S = 6
"""As for executors with the default lease."""
EVENTS: tuple[tuple[ReportedState, int | None], ...] = (("RUNNING", None), ("SUCCEEDED", 0))


class Connection:
    """One client of the REST API."""

    def __init__(self, address: str, token: str) -> None:
        self._http = HttpClient(RestClient(address, TIMEOUT_S).destination)
        self._token = token

    async def post(self, path: str, body: object) -> bytes:
        """Send JSON and return the body of the response."""
        request = Request("POST", f"/api/v1/{path}", msgspec.json.encode(body))
        response = await self._http.send(request, token=self._token, timeout_s=TIMEOUT_S)
        if response.status >= OK_BELOW:
            raise error_from_response(response.status, response.body)
        return response.body

    def close(self) -> None:
        """Close the connection."""
        self._http.close()


async def queue(connection: Connection, job: str, number: int) -> None:
    """Queue runs in batches."""
    for start in range(0, number, BATCH):
        runs = [{"job": job}] * min(BATCH, number - start)
        await connection.post("runs/batch", {"runs": runs})


class Executor:
    """An executor whose jobs end at once. It reports the start and the end of each."""

    def __init__(self, connection: Connection, name: str, capacity: int) -> None:
        self._connection = connection
        self._name = name
        self._capacity = capacity
        self._session = ""

    async def register(self) -> None:
        """Begin its session."""
        registration = Registration(instance=self._name, capacity=self._capacity)
        response = await self._call("sessions", registration, Session)
        self._session = response.session

    async def work(self, has_ended: Callable[[int], bool]) -> None:
        """Run jobs until `has_ended`, which gets the number of each batch."""
        reports: tuple[Report, ...] = ()
        while True:
            request = WorkRequest(
                session=self._session, free=self._capacity, wait_seconds=WAIT_S, reports=reports
            )
            work = await self._call("work", request, Work)
            if has_ended(len(reports) // len(EVENTS)):
                return
            reports = tuple(
                Report(run=assignment.run, attempt=assignment.attempt, state=state, exit_code=code)
                for assignment in work.assignments
                for state, code in EVENTS
            )

    async def _call(self, route: str, body: object, kind: type[Any]) -> Any:  # noqa: ANN401
        response = await self._connection.post(f"executors/{self._name}/{route}", body)
        return msgspec.json.decode(response, type=kind)
