"""Sends one message to one destination. Its mail and DNS libraries import slowly."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from decube.alerts.messages import pagerduty_events, text_of, webhook_body
from decube.alerts.validation import PAGERDUTY_KEY_MARK
from decube.kit.errors import Invalid, Unavailable
from decube.notifications.addresses import parse_webhook_url
from decube.notifications.clients import mail_server_of, webhook_client_of
from decube.notifications.formats import (
    CARD_LENGTH_MAX,
    CHAT_LENGTH_MAX,
    build_mail,
    card_body,
    chat_body,
    mail_id,
)
from decube.notifications.mail import MailServer
from decube.notifications.webhook_signatures import signature_headers

if TYPE_CHECKING:
    from datetime import datetime

    from decube.alerts.types import Destination, Message
    from decube.config.sections.notifications import NotificationSettings

_HEARTBEAT: Final = b'{"status":"alive"}'
_STATUSES_WITHOUT_POST: Final = (404, 405, 501)
"""A service that takes only GET responds so. Uptime Kuma 1 is one."""


async def deliver(
    settings: NotificationSettings,
    destination: Destination,
    message: Message,
    now: datetime,
    *,
    has_details: bool = True,
) -> None:
    """Return once the receiver has accepted a message. No error contains a secret.

    Without details, the message only counts its alerts, and has no text of the cluster.
    """
    if destination.type == "pagerduty":
        url, _, key = destination.url.rpartition(PAGERDUTY_KEY_MARK)
        for event in pagerduty_events(message, has_details=has_details):
            await _post(settings, url, msgspec.json.encode({"routing_key": key, **event}))
        return
    if not has_details:
        message = replace(message, id=f"{message.id}-brief", alerts=())
    match destination.type:
        case "mail":
            await _send_mail(settings, destination, message)
        case "heartbeat":
            await _send_heartbeat(settings, destination.url)
        case "slack":
            await _post(settings, destination.url, chat_body(text_of(message, CHAT_LENGTH_MAX)))
        case "teams":
            await _post(settings, destination.url, card_body(text_of(message, CARD_LENGTH_MAX)))
        case "webhook":
            body = webhook_body(message)
            signature = signature_headers(settings.signing_secret, message.id, now, body)
            headers = {"Idempotency-Key": message.id, **signature}
            await _post(settings, destination.url, body, headers)


async def _post(
    settings: NotificationSettings, url: str, body: bytes, headers: dict[str, str] | None = None
) -> None:
    await webhook_client_of(settings).post(parse_webhook_url(url, "url"), headers or {}, body)


async def _send_heartbeat(settings: NotificationSettings, url: str) -> None:
    try:
        await _post(settings, url, _HEARTBEAT)
    except Unavailable as error:
        if error.details.get("status") not in _STATUSES_WITHOUT_POST:
            raise
        await _post(settings, url, b"")


async def _send_mail(
    settings: NotificationSettings, destination: Destination, message: Message
) -> None:
    server = mail_server_of(settings)
    if destination.mail_server:
        server = MailServer(
            url=destination.mail_server,
            username=destination.mail_username,
            password=destination.mail_password,
        )
    if server is None:
        hint = "give the receiver one with --mail-server, or set notifications.mail_server"
        raise Invalid("there is no mail server", field="mail_server", hint=hint)
    # Providers reject a sender other than the account.
    account = destination.mail_username if "@" in destination.mail_username else ""
    sender = destination.mail_sender or account or settings.mail_sender
    receivers = ", ".join(destination.to)
    mail = build_mail(text_of(message), sender, receivers, message.id, message.created_at)
    if message.thread:
        mail["In-Reply-To"] = mail["References"] = mail_id(message.thread, sender)
    await server.send(mail)
