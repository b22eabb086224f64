"""Sends mail through the configured SMTP server, over TLS.

`smtps://HOST` uses implicit TLS on port 465. `smtp://HOST` uses port 587 and requires STARTTLS,
unless the host is loopback.
"""

from __future__ import annotations

import asyncio
import base64
import smtplib
import ssl
from contextlib import closing, suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from decube.kit.crypto.trust import client_context
from decube.kit.errors import Invalid, Unavailable, system_reason
from decube.kit.net.addresses import Address
from decube.notifications.errors import ReceiverUnavailable

if TYPE_CHECKING:
    from email.message import EmailMessage

_TIMEOUT_S: Final = 15.0
_PERMANENT: Final = 500
"""SMTP reply codes from here on are permanent failures; lower ones are temporary."""
_AUTHENTICATED: Final = 235
_CONTINUE: Final = 334
_NUL: Final = "\0"
_PORTS: Final = {"smtps": 465, "smtp": 587}


@dataclass(frozen=True, slots=True, kw_only=True)
class MailServer:
    """An SMTP server and the account on it. Without a `username`, there is no login."""

    url: str
    username: str = ""
    password: str = ""
    _one_at_a_time: asyncio.Lock = field(default_factory=asyncio.Lock, init=False)

    async def send(self, mail: EmailMessage) -> None:
        """Send a mail.

        Raises `Invalid` for a permanent rejection, `ReceiverUnavailable` for a temporary rejection
        of the recipient or any of the message, and `Unavailable` for other failures.
        """
        try:
            async with self._one_at_a_time:  # the server has few threads
                await asyncio.to_thread(self._send_over_smtp, mail)
        except smtplib.SMTPRecipientsRefused as error:
            message = f"the mail server rejects the receiver {mail['To']}"
            if all(code < _PERMANENT for code, _ in error.recipients.values()):
                raise ReceiverUnavailable(f"{message} at the moment") from error
            raise Invalid(message) from error
        except smtplib.SMTPDataError as error:
            # Other mails can pass. It is retried because providers also give 5xx for a quota.
            raise ReceiverUnavailable(
                f"the mail server rejects the mail to {mail['To']}: {error}",
                smtp_code=error.smtp_code,
            ) from error
        except smtplib.SMTPException as error:
            raise Unavailable(f"the mail server rejects the mail: {error}") from error
        except ssl.SSLCertVerificationError as error:
            raise Unavailable(
                f"the mail server's certificate is not trusted: {error.verify_message}",
                hint="use the name in its certificate, and add a private CA to the CAs of each "
                "server's machine, then restart the server",
            ) from error
        except OSError as error:
            raise Unavailable(f"cannot reach the mail server: {system_reason(error)}") from error

    def _send_over_smtp(self, mail: EmailMessage) -> None:
        parts = urlsplit(self.url)
        host, port = parts.hostname or "", parts.port or _PORTS[parts.scheme]
        tls = client_context()
        if parts.scheme == "smtps":
            client: smtplib.SMTP = smtplib.SMTP_SSL(host, port, timeout=_TIMEOUT_S, context=tls)
        else:
            client = smtplib.SMTP(host, port, timeout=_TIMEOUT_S)
        with closing(client):
            if parts.scheme == "smtp":
                self._start_tls(client, Address(host, port), tls)
            if self.username:
                _log_in(client, self.username, self.password)
            client.send_message(mail)
            with suppress(OSError):  # The mail was accepted, and must not be sent again.
                client.quit()

    def _start_tls(self, client: smtplib.SMTP, server: Address, tls: ssl.SSLContext) -> None:
        if server.is_loopback:
            client.ehlo_or_helo_if_needed()
            if not self.username or client.has_extn("auth") or not client.has_extn("starttls"):
                return
            # It offers a login only after STARTTLS, with a certificate for another name.
            tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
        client.starttls(context=tls)


def _log_in(client: smtplib.SMTP, username: str, password: str) -> None:
    """Log in, also with the UTF-8 that RFC 4616 allows and `smtplib` cannot send."""
    if (username + password).isascii():
        client.login(username, password)
        return
    client.ehlo_or_helo_if_needed()
    mechanisms = client.esmtp_features.get("auth", "").upper().split()
    if "PLAIN" in mechanisms:
        lines = [f"AUTH PLAIN {_to_base64(_NUL + username + _NUL + password)}"]
    elif "LOGIN" in mechanisms:
        lines = ["AUTH LOGIN", _to_base64(username), _to_base64(password)]
    else:
        raise smtplib.SMTPNotSupportedError("it offers neither AUTH PLAIN nor AUTH LOGIN")
    for line in lines:
        code, reply = client.docmd(line)
        if code != _CONTINUE:
            break
    if code != _AUTHENTICATED:
        raise smtplib.SMTPAuthenticationError(code, reply)


def _to_base64(text: str) -> str:
    return base64.b64encode(text.encode(errors="surrogateescape")).decode()
