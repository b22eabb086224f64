"""Sections `notifications` and `alerts`: messages to mail, chat and webhooks."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from decube.config import parsers
from decube.config.sections.base import Section, secret_setting, string_setting
from decube.kit.durations import Duration, parse_duration


class NotificationSettings(Section, frozen=True, kw_only=True):
    """How alerts and the notifications of jobs are sent."""

    allowed_networks: Annotated[
        tuple[str, ...],
        string_setting(
            "Networks to which webhooks may be sent although they are loopback, link-local or "
            "otherwise special, like `127.0.0.0/8`.",
            parsers.read_network,
        ),
    ] = ()
    use_proxy: Annotated[
        bool,
        Meta(
            description="Whether webhooks follow `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`. The "
            "proxy resolves their names, so it has to deny special addresses itself."
        ),
    ] = False
    signing_secret: Annotated[
        str,
        secret_setting(
            "Secret that signs webhooks by standardwebhooks.com: `whsec_` and base64, or another "
            "text. Empty: no signature."
        ),
    ] = ""
    mail_server: Annotated[
        str,
        string_setting(
            "Server for mail: `smtps://HOST` with TLS, or `smtp://HOST` with STARTTLS. Empty: no "
            "mail is sent.",
            parsers.read_mail_server,
        ),
    ] = ""
    mail_username: Annotated[str, string_setting("User on the mail server.", parsers.read_name)] = (
        ""
    )
    mail_password: Annotated[str, secret_setting("Password of the user on the mail server.")] = ""
    mail_sender: Annotated[
        str, string_setting("Mail address of the sender.", parsers.read_name, min_length=1)
    ] = "decube@localhost"


class AlertSettings(Section, frozen=True, kw_only=True):
    """Alerts about problems. They begin with `decube alerts receivers add`."""

    delay: Annotated[
        Duration,
        Meta(
            description="How long a problem must last before its alert fires, and how long it "
            "must be gone before the alert is resolved."
        ),
    ] = parse_duration("3m")
