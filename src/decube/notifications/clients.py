"""Creates the clients that the settings `notifications` describe."""

from __future__ import annotations

from ipaddress import ip_network
from typing import TYPE_CHECKING

from decube.notifications.mail import MailServer
from decube.notifications.webhooks import DIRECT, THROUGH_PROXY, WebhookClient

if TYPE_CHECKING:
    from decube.config.sections.notifications import NotificationSettings


def mail_server_of(settings: NotificationSettings) -> MailServer | None:
    """Return the configured mail server, if there is one."""
    if not settings.mail_server:
        return None
    return MailServer(
        url=settings.mail_server, username=settings.mail_username, password=settings.mail_password
    )


def webhook_client_of(settings: NotificationSettings) -> WebhookClient:
    """Return the client for webhooks."""
    allowed = [ip_network(network) for network in settings.allowed_networks]
    return WebhookClient(allowed, THROUGH_PROXY if settings.use_proxy else DIRECT)
