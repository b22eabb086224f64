"""Delivers one notification by webhook, Slack or mail."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from decube.jobs.notifications.messages import mail_message, slack_body, webhook_body
from decube.kit.errors import Invalid
from decube.kit.text import BYTE_ORDER_MARK
from decube.notifications.addresses import parse_webhook_url
from decube.notifications.clients import mail_server_of, webhook_client_of
from decube.notifications.webhook_signatures import signature_headers

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from datetime import datetime

    from decube.config.sections.notifications import NotificationSettings
    from decube.jobs.notifications.events import AwaitedApproval
    from decube.jobs.runs.types import Run
    from decube.jobs.types import Notification
    from decube.notifications.mail import MailServer
    from decube.notifications.webhooks import WebhookClient

    SecretOf = Callable[[str, str], Awaitable[str]]


@dataclass(frozen=True, slots=True, kw_only=True)
class NotificationDelivery:
    """Renders a notification and sends it over the receiver's channel.

    `secret_of` returns the value of a job's secret, or "". `signing_secret` signs webhooks. Without
    a `mail_server`, mail is rejected.
    """

    poster: WebhookClient
    secret_of: SecretOf
    signing_secret: str = ""
    mail_server: MailServer | None = None
    mail_sender: str = ""

    async def send(
        self,
        run: Run,
        receiver: Notification,
        message_id: str,
        now: datetime,
        awaited: AwaitedApproval | None = None,
    ) -> None:
        """Send a notification, and return once the receiver has accepted it.

        It announces the `awaited` approval, or else the end or loss of the run.

        Raises `Unavailable` for a temporary failure, and `Invalid` or `Denied` for a permanent one.
        """
        if receiver.type == "mail":
            if self.mail_server is None:
                raise Invalid("no mail is sent: set notifications.mail_server")
            mail = mail_message(run, self.mail_sender, receiver.to, message_id, awaited)
            await self.mail_server.send(mail)
            return
        url = receiver.to
        if receiver.secret:
            # A secret from a file keeps its line break and byte-order mark.
            secret = await self.secret_of(run.spec.job, receiver.secret)
            url = secret.strip(f"{BYTE_ORDER_MARK}\r\n")
        target = parse_webhook_url(
            url, f"the secret {receiver.secret}" if receiver.secret else "the URL"
        )
        if receiver.type == "slack":
            await self.poster.post(target, {}, slack_body(run, awaited))
            return
        body = webhook_body(run, awaited)
        headers = signature_headers(self.signing_secret, message_id, now, body)
        await self.poster.post(target, headers, body)


def delivery_of(settings: NotificationSettings, secret_of: SecretOf) -> NotificationDelivery:
    """Create the delivery from the settings in `notifications`."""
    return NotificationDelivery(
        poster=webhook_client_of(settings),
        secret_of=secret_of,
        signing_secret=settings.signing_secret,
        mail_server=mail_server_of(settings),
        mail_sender=settings.mail_sender,
    )
