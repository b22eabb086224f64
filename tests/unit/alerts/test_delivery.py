"""What chat services, PagerDuty and watchdogs get, and what follows when they reject it."""

from __future__ import annotations

import json
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread
from typing import TYPE_CHECKING, Any

import pytest
from msgspec.structs import replace
from tests.support.access.keyring import keyring_of
from tests.support.sightings import problem
from tests.support.store.backends import embedded

from decube.alerts.delivery import deliver
from decube.alerts.ledgers import LocalLedger
from decube.alerts.routing import queue_messages
from decube.alerts.sender import AlertSender
from decube.alerts.storage import AlertStorage, Rows
from decube.alerts.types import (
    Alert,
    Destination,
    Ledger,
    Message,
    Outbox,
    ReceiverDraft,
    StoredReceiver,
    TrackedAlert,
)
from decube.alerts.validation import validate_receiver
from decube.config.sections.notifications import NotificationSettings
from decube.kit.clock import ManualClock
from decube.kit.errors import Invalid
from decube.notifications.formats import Text, chat_body

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

SETTINGS = NotificationSettings(allowed_networks=("127.0.0.0/8",))
NOW = ManualClock().now()
KEY = "k" * 32


class Service(HTTPServer):
    """Keeps what it accepts. A POST that contains `rejected` gets `status`."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}/hook"
        self.accepted: list[Any] = []
        self.rejected, self.status = b"poison", 400


class _Handler(BaseHTTPRequestHandler):
    server: Service

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"]))
        if is_accepted := self.server.rejected not in body and self.path == "/hook":
            self.server.accepted.append(json.loads(body))
        self.send_response_only(202 if is_accepted else self.server.status)
        self.end_headers()

    def do_GET(self) -> None:
        self.server.accepted.append("GET")
        self.send_response_only(200)
        self.end_headers()


@pytest.fixture
def service() -> Iterator[Service]:
    with Service() as server:
        thread = Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield server
        server.shutdown()
        thread.join()


def alert(name: str, text: str = "has no pod") -> Alert:
    seen = problem(f"Deployment shop/{name}", message=text)
    return Alert(id=name, severity="error", problem=seen.problem, fired_at=NOW)


def message(*alerts: Alert) -> Message:
    return Message(
        id="-".join(a.id for a in alerts), created_at=NOW, alerts=alerts, firing=len(alerts)
    )


@pytest.mark.parametrize("status", [400, 413, 500])
async def test_a_rejected_message_holds_back_no_later_one(
    service: Service, tmp_path: Path, status: int
) -> None:
    """It did so for a day."""
    kept, clock = LocalLedger(tmp_path / "ledger"), ManualClock()
    outbox = Outbox(messages=[message(alert("poison")), message(alert("database"))])
    kept.ledger.outboxes["chat"] = outbox
    async with embedded() as store:
        keyring = keyring_of(store, tmp_path)
        await keyring.refresh()
        storage = AlertStorage(store, keyring)
        encrypted = await storage.encrypt("chat", Destination(type="slack", url=service.url))
        chat = StoredReceiver(name="chat", type="slack", target="", uid="", encrypted=encrypted)
        sender = AlertSender(kept, storage, SETTINGS, 0, clock)

        service.rejected, service.status = b"DeCube", status
        for _ in range(3):
            await sender.send([chat], lambda: True, beats=False)
        assert len(outbox.messages) == 2, "a receiver that rejects everything loses nothing"
        assert str(status) in outbox.error

        service.rejected = b"poison"
        await sender.send([chat], lambda: True, beats=False)
    brief, later = (body["text"] for body in service.accepted)
    assert brief.startswith("[DeCube] 1 alert firing\nThis receiver rejected the details")
    assert "shop/database" in later
    assert (outbox.messages, outbox.error) == ([], "")


async def test_many_alerts_fit_into_a_message_of_discord(service: Service) -> None:
    """Eight of them had more than its 2,000 characters."""
    alerts = [alert(f"web-{number}", "is broken " * 30) for number in range(10)]
    await deliver(SETTINGS, Destination(type="slack", url=service.url), message(*alerts), NOW)
    text = service.accepted[0]["text"]
    assert len(text) <= 2000
    assert all(f"shop/web-{number}" in text for number in range(10))
    assert len(json.loads(chat_body(Text("escapes count", "&" * 1000)))["text"]) == 2000


async def test_a_heartbeat_is_a_get_where_post_is_unknown(service: Service) -> None:
    service.rejected, service.status = b"alive", 404
    await deliver(SETTINGS, Destination(type="heartbeat", url=service.url), message(), NOW)
    assert service.accepted == ["GET"]


async def test_microsoft_teams_gets_a_card_without_markdown(service: Service) -> None:
    await deliver(SETTINGS, Destination(type="teams", url=service.url), message(alert("web")), NOW)
    (attachment,) = service.accepted[0]["attachments"]
    assert attachment["contentType"] == "application/vnd.microsoft.card.adaptive"
    runs = [run for block in attachment["content"]["body"] for run in block["inlines"]]
    assert {run["type"] for run in runs} == {"TextRun"}
    assert runs[1]["text"] == "Object: Deployment shop/web"


async def test_pagerduty_resolves_the_incident_of_an_alert(service: Service) -> None:
    destination = Destination(type="pagerduty", url=f"{service.url}?routing_key={KEY}")
    web = alert("web")
    for sent in (message(web, alert("api")), message(replace(web, resolved_at=NOW))):
        await deliver(SETTINGS, destination, sent, NOW)
    events = [(body["event_action"], body["dedup_key"]) for body in service.accepted]
    assert events == [("trigger", "web"), ("trigger", "api"), ("resolve", "web")]
    assert {body["routing_key"] for body in service.accepted} == {KEY}


def test_pagerduty_hears_of_each_alert_of_a_storm() -> None:
    alerts = {name: TrackedAlert(alert=alert(name)) for name in "abcdefghijklmn"}
    ledger = Ledger(id="ledger", alerts=alerts)
    pager = StoredReceiver(name="pager", type="pagerduty", target="", uid="", encrypted="")
    for _ in range(2):
        queue_messages(ledger, Rows(receivers={"pager": pager}), NOW)
    messages = ledger.outboxes["pager"].messages
    assert [sent.id for queued in messages for sent in queued.alerts] == list(alerts)


def test_pagerduty_needs_a_key_which_is_not_shown() -> None:
    draft = ReceiverDraft(destination=Destination(type="pagerduty", url=KEY))
    assert validate_receiver(draft)[1] == "events.pagerduty.com"
    with pytest.raises(Invalid, match="integration key"):
        validate_receiver(replace(draft, destination=replace(draft.destination, url="https://a.b")))
