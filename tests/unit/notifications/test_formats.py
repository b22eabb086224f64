"""Texts of users stay text in mail headers and in chat."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from email import message_from_bytes, policy

from decube.notifications.formats import Text, build_mail, chat_body


def test_an_encoded_word_puts_no_line_break_into_a_subject() -> None:
    """The mail library decodes it after the line breaks were removed."""
    text = Text("failed: =?utf-8?q?x=0D=0ABcc:_eve@example.com?=", "")
    mail = build_mail(text, "a@example.com", "b@example.com", "id", datetime.fromtimestamp(0, UTC))
    subject = message_from_bytes(mail.as_bytes(), policy=policy.default)["Subject"]
    assert subject.isprintable()


def test_markdown_makes_no_link_or_image_in_chat() -> None:
    """Mattermost ignores `mrkdwn`."""
    body = json.loads(chat_body(Text("failed", "![log in again](https://example.com) [a]: b")))
    assert "](" not in body["text"]
    assert "]:" not in body["text"]
