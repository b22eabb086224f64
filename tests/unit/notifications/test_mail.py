"""Mail goes through the server of the settings."""

from __future__ import annotations

import asyncio
import ssl
from typing import TYPE_CHECKING

import pytest
from tests.support.access.certificates import TestCa
from tests.support.network.smtp import mail_server
from tests.unit.jobs.notifications.runs import ended_run

from decube.jobs.notifications.messages import mail_message
from decube.kit.errors import Invalid, Unavailable
from decube.notifications.errors import ReceiverUnavailable
from decube.notifications.mail import MailServer

if TYPE_CHECKING:
    from pathlib import Path


async def test_a_mail_is_sent_and_a_rejected_receiver_is_final() -> None:
    mail = mail_message(ended_run(), "decube@example.com", "ops@example.com", "1.0")
    async with mail_server() as (url, mails):
        await MailServer(url=url).send(mail)
    assert b"Subject: backup: failed with exit code 3\r\n" in mails[0]
    assert b"To: ops@example.com\r\n" in mails[0]
    async with mail_server(rejected="ops@example.com", rejection="550 unknown") as (url, mails):
        with pytest.raises(Invalid, match="rejects the receiver ops@example"):
            await MailServer(url=url).send(mail)
    assert mails == []
    with pytest.raises(Unavailable, match="cannot reach the mail"):
        await MailServer(url=url).send(mail)


async def test_a_receiver_can_be_rejected_for_a_moment() -> None:
    """Many mail servers do that with the first mail of a sender, which was given up then."""
    mail = mail_message(ended_run(), "decube@example.com", "ops@example.com", "1.0")
    async with mail_server(rejected="ops@example.com", rejection="451 try later") as (url, _):
        with pytest.raises(ReceiverUnavailable, match="at the moment"):
            await MailServer(url=url).send(mail)


async def test_a_rejected_message_is_no_outage_of_the_server() -> None:
    """It held up the mails of all other jobs."""
    mail = mail_message(ended_run(), "decube@example.com", "ops@example.com", "1.0")
    async with mail_server(data_reply="554 not verified") as (url, _):
        with pytest.raises(ReceiverUnavailable, match="not verified"):
            await MailServer(url=url).send(mail)


@pytest.mark.parametrize("mechanism", ["PLAIN", "LOGIN"])
async def test_a_password_need_not_be_ascii(mechanism: str) -> None:
    """No mail was sent, and the log had a traceback."""
    mail, password = mail_message(ended_run(), "a@example.com", "b@example.com", "1.0"), "pä€"
    async with mail_server(mechanism=mechanism) as (url, mails):
        await MailServer(url=url, username="jürgen", password=password).send(mail)
    assert (mails[0].decode(), len(mails)) == (f"\0jürgen\0{password}", 2)


async def test_a_local_server_may_require_tls_for_the_login(tmp_path: Path) -> None:
    mail = mail_message(ended_run(), "a@example.com", "b@example.com", "1.0")
    pair, tls = TestCa(tmp_path).issue("mail"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(pair.cert_file, pair.key_file)
    async with mail_server(tls=tls) as (url, mails):
        await MailServer(url=url, username="ann").send(mail)
    assert (mails[0], len(mails)) == (b"\0ann\0", 2)


async def test_an_untrusted_certificate_is_named(tmp_path: Path) -> None:
    mail = mail_message(ended_run(), "a@example.com", "b@example.com", "1.0")
    pair, tls = TestCa(tmp_path).issue("mail"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(pair.cert_file, pair.key_file)
    async with await asyncio.start_server(lambda *_: None, "127.0.0.1", 0, ssl=tls) as server:
        url = f"smtps://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        with pytest.raises(Unavailable, match="certificate is not trusted") as raised:
            await MailServer(url=url).send(mail)
    assert "private CA" in str(raised.value.details["hint"])


async def test_an_accepted_mail_is_sent_even_if_quit_fails() -> None:
    """It counted as failed, and was sent again."""
    mail = mail_message(ended_run(), "a@example.com", "b@example.com", "1.0")
    async with mail_server(data_reply="250 accepted\r\n421 closing") as (url, mails):
        await MailServer(url=url).send(mail)
    assert len(mails) == 1
