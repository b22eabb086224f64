"""Mail goes through the server of the settings."""

from __future__ import annotations

import pytest
from tests.support.network.smtp import mail_server
from tests.unit.parts.jobs.notifications.runs import ended_run

from decube.kit.errors import Invalid, Unavailable
from decube.parts.jobs.notifications.errors import ReceiverUnavailable
from decube.parts.jobs.notifications.mail import MailServer
from decube.parts.jobs.notifications.messages import mail_message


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
