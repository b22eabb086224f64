"""Builds mails and chat messages. No I/O.

User-controlled strings are escaped: they cannot inject a mail header, mention a channel, or hide
the target of a link.
"""

from __future__ import annotations

import re
from bisect import bisect_right
from email.message import EmailMessage
from email.policy import default
from email.utils import format_datetime, parseaddr
from itertools import accumulate
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

if TYPE_CHECKING:
    from datetime import datetime

_DOMAIN: Final = re.compile(r"[A-Za-z0-9-]+(\.[A-Za-z0-9-]+)*")
_MAIL_POLICY: Final = default.clone(cte_type="7bit")
"""Encodes text that is not ASCII, which a mail server need not accept."""
_SLACK_ESCAPES: Final = str.maketrans(
    # Slack's own characters, and a mark that keeps compatible servers from mentioning somebody.
    {"&": "&amp;", "<": "&lt;", ">": "&gt;", "@": "@\N{ZERO WIDTH SPACE}"}
)
_MARKDOWN_LINK: Final = re.compile(r"\](?=[(:])")
"""Mattermost renders Markdown in spite of `mrkdwn`."""
CHAT_LENGTH_MAX: Final = 2000
"""Discord's limit, the lowest of the services that take Slack's format."""
CARD_LENGTH_MAX: Final = 4000
"""Microsoft Teams takes 28 kB, and a character has up to four bytes."""


class Text(NamedTuple):
    """The words of a message."""

    title: str
    body: str


def chat_body(text: Text) -> bytes:
    """Return the JSON body for an incoming webhook of Slack, Mattermost and compatibles."""
    escaped = _MARKDOWN_LINK.sub("]\N{ZERO WIDTH SPACE}", "\n".join(text).translate(_SLACK_ESCAPES))
    return msgspec.json.encode({"text": shorten(escaped, CHAT_LENGTH_MAX), "mrkdwn": False})


def card_body(text: Text) -> bytes:
    """Return an Adaptive Card for a workflow of Microsoft Teams. A `TextRun` has no Markdown."""
    lines = shorten(text.body, CARD_LENGTH_MAX).splitlines()
    runs = [{"text": text.title, "weight": "Bolder"}, *({"text": line or " "} for line in lines)]
    blocks = [
        {"type": "RichTextBlock", "spacing": "None", "inlines": [{"type": "TextRun", **run}]}
        for run in runs
    ]
    card = {"type": "AdaptiveCard", "version": "1.2", "body": blocks}
    attachment = {"contentType": "application/vnd.microsoft.card.adaptive", "content": card}
    return msgspec.json.encode({"type": "message", "attachments": [attachment]})


def shorten(text: str, length_max: int) -> str:
    """Cut a text to a length in units of UTF-16, in which some services count."""
    lengths = list(accumulate(1 + (character > "\uffff") for character in text[: length_max + 1]))
    if not lengths or lengths[-1] <= length_max:
        return text
    return text[: bisect_right(lengths, length_max - 3)] + "..."


def build_mail(
    text: Text, sender: str, receiver: str, message_id: str, date: datetime
) -> EmailMessage:
    """Return a mail as in RFC 5322. Mail programs drop one whose `message_id` they know."""
    mail = EmailMessage(_MAIL_POLICY)
    mail["Date"] = format_datetime(date)
    mail["Message-ID"] = mail_id(message_id, sender)
    # The library decodes what looks like an encoded word of RFC 2047, also to a line break.
    mail["Subject"] = in_one_line(text.title).replace("=?", "= ?")
    mail["From"] = sender
    mail["To"] = receiver
    mail["Auto-Submitted"] = "auto-generated"
    mail.set_content(f"{text.body}\n")
    return mail


def mail_id(message_id: str, sender: str) -> str:
    """Return an id in the form of the header `Message-ID`."""
    domain = parseaddr(sender)[1].rpartition("@")[2]
    return f"<{message_id}@{domain if _DOMAIN.fullmatch(domain) else 'localhost'}>"


def format_lines(lines: dict[str, str]) -> str:
    """Return a line `NAME: TEXT` for each text that is not empty."""
    return "\n".join(f"{name}: {in_one_line(text)}" for name, text in lines.items() if text)


def in_one_line(text: str) -> str:
    """Replace line breaks and other control characters by spaces."""
    return "".join(char if char.isprintable() else " " for char in text)
