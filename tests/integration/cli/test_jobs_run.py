"""`decube jobs run --wait` ends with the true result of the job."""

from __future__ import annotations

import json
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.cli import Cli, press_ctrl_c
from tests.support.network.http_server import responding, send

if TYPE_CHECKING:
    from collections.abc import Iterator
    from http.server import BaseHTTPRequestHandler

NO_USERS = "the server is a script of responses, and has no users"
RUN = "1885410008447066321"
LOG = {
    "decube-log-attempt": "1",
    "decube-log-offset": "0",
    "decube-log-size": "5",
    "decube-log-complete": "true",
}


class Server:
    """Has one run, which fails with exit code 9. Some requests get these errors first."""

    def __init__(self, errors: dict[str, list[str]], finished_at: str) -> None:
        self.errors = errors
        self.run: dict[str, Any] = {"id": RUN, "job": "hello", "state": "FAILED", "exit_code": 9}
        self.run |= dict.fromkeys(("user", "reason", "created_at"), "") | {
            "finished_at": finished_at
        }

    def respond(self, request: BaseHTTPRequestHandler) -> None:
        path = request.path.partition("?")[0]
        request.rfile.read(int(request.headers.get("content-length", 0)))
        if errors := self.errors.get(path):
            code = errors.pop(0)
            send(request, json.dumps({"error": {"code": code, "message": code}}).encode(), 503)
        elif path.endswith("/log"):
            is_over = "true" if self.run["finished_at"] else "false"
            send(request, b"done\n", headers=LOG | {"decube-run-over": is_over})
        elif path.endswith("/local-access"):
            send(request, b'{"file": "", "proof": ""}')
        else:
            send(request, json.dumps({"run": self.run}).encode())


@contextmanager
def server(*, finished_at: str = "now", **errors: list[str]) -> Iterator[Cli]:
    paths = {"log": f"/api/v1/runs/{RUN}/log", "run": f"/api/v1/runs/{RUN}"}
    found = Server({paths[name]: one for name, one in errors.items()}, finished_at)
    with responding(found.respond) as address:
        yield Cli({"DECUBE_ADDRESS": address}, reason=NO_USERS)


@pytest.mark.parametrize("errors", [{}, {"log": ["unavailable"]}, {"run": ["unavailable"]}])
def test_a_restart_of_the_server_does_not_change_the_exit_code(
    errors: dict[str, list[str]],
) -> None:
    """The command ended with the code 7 of an unavailable server, and the job had worked."""
    with server(**errors) as decube:
        done = decube("jobs", "run", "hello", "-w")
    assert (done.stdout, done.returncode) == ("done\n", 9)
    assert ("trying again" in done.stderr) == bool(errors)
    assert f"run {RUN} ended as FAILED with exit code 9" in done.stderr


def test_a_log_on_another_server_does_not_hide_the_result() -> None:
    """The command ended with the code 3 of an absent object, while the job was running."""
    with server(log=["not_found"]) as decube:
        done = decube("jobs", "run", "hello", "-w")
    assert (done.stdout, done.returncode) == ("", 9)


@pytest.mark.parametrize("form", ["json", "name"])
def test_the_log_is_not_mixed_with_the_result_as_json(form: str) -> None:
    """Programs could not read the output, because it began with the log."""
    with server() as decube:
        done = decube("jobs", "run", "hello", "-w", "-o", form)
    found = json.loads(done.stdout)["id"] if form == "json" else done.stdout
    assert found == (RUN if form == "json" else f"run/{RUN}\n")
    assert "done\n" in done.stderr


def test_ctrl_c_says_that_the_run_continues() -> None:
    """The command ended without a message, as if it had stopped the job.

    It also continued, if the signal arrived in the finalizer of a response.
    """
    with server(finished_at="") as decube, decube.start("jobs", "run", "hello", "-w") as command:
        assert command.stdout is not None
        assert command.stdout.readline() == "done\n"
        press_ctrl_c(command)
        _, errors = command.communicate(timeout=30)
    assert command.returncode == 130
    assert f"run {RUN} continues\n  `decube jobs logs {RUN} -f` follows it" in errors


class WaitingServer(Server):
    """Its run waits until a client has asked for the reason, which is not known at first."""

    def __init__(self) -> None:
        super().__init__({}, "")
        self.run |= {"state": "PENDING", "reason": "secret KEY has no value"}

    def respond(self, request: BaseHTTPRequestHandler) -> None:
        if request.path.endswith("/runs"):
            request.rfile.read(int(request.headers.get("content-length", 0)))
            send(request, json.dumps({"run": {**self.run, "reason": ""}}).encode())
            return
        super().respond(request)
        if request.path.endswith(RUN):
            self.run |= {"state": "FAILED", "reason": "", "finished_at": "now"}


def test_a_reason_that_is_found_later_is_reported() -> None:
    """A run without the value of its secret waited in silence."""
    with responding(WaitingServer().respond) as address:
        done = Cli({"DECUBE_ADDRESS": address}, reason=NO_USERS)("jobs", "run", "hello", "-w")
    assert "it waits: secret KEY has no value" in done.stderr
    assert done.returncode == 9
