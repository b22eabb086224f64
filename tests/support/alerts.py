"""A real mail server for alerts, and the commands of an administrator."""

from __future__ import annotations

import json
import os
import subprocess
from contextlib import contextmanager
from email import message_from_bytes, policy
from typing import TYPE_CHECKING, Any, Final

from aiosmtpd.controller import Controller
from tests.support.users import as_owner, logged_in
from tests.support.waiting import wait_until
from tools.ports import free_port
from tools.servers import DECUBE

if TYPE_CHECKING:
    from collections.abc import Iterator
    from email.message import EmailMessage

    from aiosmtpd.smtp import Envelope
    from tests.support.cli import InnerCli
    from tests.support.orchestrator.server import Orchestrator
    from tools.servers import NodeProcess

QUICK: Final = {"DECUBE_ALERTS_DELAY": "2s"}
_LIMIT_S: Final = 120.0


class Inbox:
    """The mails that aiosmtpd has accepted. With a `rejection`, it accepts none."""

    def __init__(self, port: int) -> None:
        self.url = f"smtp://127.0.0.1:{port}"
        self.mails: list[EmailMessage] = []
        self.rejection = ""

    async def handle_DATA(self, _server: object, _session: object, envelope: Envelope) -> str:  # noqa: N802 - a hook
        """Keep a mail."""
        if not self.rejection:
            assert isinstance(envelope.content, bytes)
            self.mails.append(message_from_bytes(envelope.content, policy=policy.default))
        return self.rejection or "250 OK"

    def subjects(self) -> list[str]:
        """Return the subjects up to their message, like `Error: Node a`, without tests."""
        subjects = (mail["Subject"].removeprefix("[DeCube] ") for mail in self.mails)
        return [": ".join(subject.split(": ")[:2]) for subject in subjects if subject != "Test"]

    def wait_for(self, text: str) -> EmailMessage:
        """Return the first mail with a text in its subject."""

        def matching() -> list[EmailMessage]:
            return [mail for mail in self.mails if text in mail["Subject"]]

        wait_until(matching, f"a mail says {text}", _LIMIT_S)
        return matching()[0]


@contextmanager
def inbox() -> Iterator[Inbox]:
    """Run a mail server on loopback."""
    port = free_port()
    received = Inbox(port)
    controller = Controller(received, "127.0.0.1", port, ready_timeout=30, server_hostname="test")
    controller.start()
    try:
        yield received
    finally:
        controller.stop()


def run(node: NodeProcess, *command: str, typed: str = "", code: int = 0) -> str:
    """Run a command as an administrator, and return all its output."""
    done = _administrator_of(node)(*command, typed=typed)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def _administrator_of(node: NodeProcess) -> InnerCli:
    if "--orchestrator" in node.command:
        return logged_in(node, "cluster-admin")
    return as_owner(node, reason="without the orchestrator and access control there are no users")


def add_mail_receiver(node: NodeProcess, received: Inbox, name: str = "ops") -> None:
    """Turn alerts on, as a user does."""
    mail = ("--mail", f"{name}@example.com", "--mail-server", received.url)
    run(node, "alerts", "receivers", "add", name, *mail)


def listed(node: NodeProcess, *group: str) -> list[dict[str, Any]]:
    """Return the firing alerts, or the `receivers` or `silences`."""
    document = json.loads(run(node, "alerts", *group, "list", "-o", "json"))
    return list(document[group[0] if group else "alerts"])


def wait_until_sent(node: NodeProcess) -> None:
    """Wait until the store says that no message waits."""
    wait_until(
        lambda: not any(receiver["waiting"] for receiver in listed(node, "receivers")),
        "all messages are recorded as sent",
    )


@contextmanager
def simulated_node(server: Orchestrator) -> Iterator[subprocess.Popen[str]]:
    """Run a node that a test can kill."""
    command = [str(DECUBE), "simulate", "nodes", "--count=1"]
    environment = os.environ | server.client_environment()
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) as node:
        try:
            assert node.stdout is not None
            assert "ready" in node.stdout.readline()
            yield node
        finally:
            node.kill()


def create_workloads(server: Orchestrator) -> None:
    """Roll out two Deployments and a Service."""
    for name in ("web", "api"):
        server.kubectl("create", "deployment", name, "--image=a", "--replicas=2", "--port=80")
    server.kubectl("expose", "deployment", "web")
    server.kubectl("wait", "--for=condition=Available", "deployments", "--all")
