"""Sends one message to one destination. Its mail and DNS libraries import slowly."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.alerts.messages import text_of, webhook_body
from decube.kit.errors import Invalid
from decube.notifications.addresses import parse_webhook_url
from decube.notifications.clients import mail_server_of, webhook_client_of
from decube.notifications.formats import build_mail, chat_body, mail_id
from decube.notifications.mail import MailServer
from decube.notifications.webhook_signatures import signature_headers

if TYPE_CHECKING:
    from datetime import datetime

    from decube.alerts.types import Destination, Message
    from decube.config.sections.notifications import NotificationSettings

_HEARTBEAT: Final = b'{"status":"alive"}'


async def deliver(
    settings: NotificationSettings, destination: Destination, message: Message, now: datetime
) -> None:
    """Return once the receiver has accepted a message. No error contains a secret."""
    if destination.type == "mail":
        await _send_mail(settings, destination, message)
        return
    headers = {}
    if destination.type == "heartbeat":
        body = _HEARTBEAT
    elif destination.type == "slack":
        body = chat_body(text_of(message))
    else:
        body = webhook_body(message)
        signature = signature_headers(settings.signing_secret, message.id, now, body)
        headers = {"Idempotency-Key": message.id, **signature}
    await webhook_client_of(settings).post(parse_webhook_url(destination.url, "url"), headers, body)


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
