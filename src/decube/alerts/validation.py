"""Validates receivers and silences. Raises `Invalid`, whose text has no secret."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from msgspec.structs import asdict, replace

from decube.config.parsers import read_mail_server
from decube.kit.errors import Invalid
from decube.model.names import quoted, validate_namespace
from decube.notifications.addresses import MAIL_ADDRESS, parse_webhook_url

if TYPE_CHECKING:
    from decube.alerts.types import Destination, ReceiverDraft, SilenceDraft

SILENCE_S_MAX: Final = 366 * 24 * 3600
PAGERDUTY_KEY_MARK: Final = "?routing_key="
_PAGERDUTY_URL: Final = "https://events.pagerduty.com/v2/enqueue"
_PAGERDUTY_KEY: Final = re.compile(r"[A-Za-z0-9]{32}")
_ITEMS_MAX: Final = 20
_TEXT_LENGTH_MAX: Final = 500


def validate_receiver(draft: ReceiverDraft) -> tuple[Destination, str]:
    """Return the destination in its normal form, and the part of it that may be shown."""
    if len(draft.namespaces) > _ITEMS_MAX:
        raise Invalid(f"a receiver has at most {_ITEMS_MAX} namespaces", field="namespaces")
    for namespace in draft.namespaces:
        if not namespace:
            raise Invalid("a namespace is empty", field="namespaces")
        validate_namespace(namespace, "namespaces")
    destination = draft.destination
    for name, value in asdict(destination).items():
        if value and name != "type" and (name == "url") == (destination.type == "mail"):
            raise Invalid(f"a receiver of type {destination.type} has no {name}", field=name)
        if name.startswith("mail_"):
            _validate_text(value, name)
    if destination.type == "pagerduty":
        destination = replace(destination, url=_pagerduty_url(destination.url))
    if destination.type != "mail":
        return destination, parse_webhook_url(destination.url, "url").host
    return _validate_mail(destination), ", ".join(destination.to)


def validate_silence(draft: SilenceDraft) -> None:
    """Check the duration and the texts of a silence."""
    if not 0 < draft.duration_seconds <= SILENCE_S_MAX:
        raise Invalid("a silence lasts from a second to a year", field="duration_seconds")
    for name, text in (asdict(draft.match) | {"comment": draft.comment}).items():
        _validate_text(text, name)


def confine_receiver(draft: ReceiverDraft, namespace: str) -> ReceiverDraft:
    """Return a team's receiver. It may make the server connect only where a job's mail could."""
    if set(draft.namespaces) - {namespace}:
        raise Invalid(f"a receiver of {namespace} gets only its alerts", field="namespaces")
    destination = draft.destination
    if destination.type == "heartbeat":
        raise Invalid("only an administrator can add a heartbeat", field="type")
    if destination.mail_server or destination.mail_sender:
        raise Invalid("a team's mail uses the cluster's server and sender", field="mail_server")
    return replace(draft, namespaces=(namespace,))


def confine_silence(draft: SilenceDraft, namespace: str) -> SilenceDraft:
    """Return a team's silence, which matches only its namespace."""
    if draft.match.namespace not in ("", namespace):
        raise Invalid(f"a silence of {namespace} matches only its alerts", field="namespace")
    return replace(draft, match=replace(draft.match, namespace=namespace))


def _pagerduty_url(text: str) -> str:
    url, _, key = text.rpartition(PAGERDUTY_KEY_MARK)
    if not _PAGERDUTY_KEY.fullmatch(key):
        message = (
            f"PagerDuty needs an integration key of 32 characters, or URL{PAGERDUTY_KEY_MARK}KEY"
        )
        raise Invalid(message, field="url")
    return f"{url or _PAGERDUTY_URL}{PAGERDUTY_KEY_MARK}{key}"


def _validate_mail(destination: Destination) -> Destination:
    if not 0 < len(destination.to) <= _ITEMS_MAX:
        raise Invalid(f"a receiver of mail has 1 to {_ITEMS_MAX} addresses", field="to")
    sender = [destination.mail_sender] if destination.mail_sender else []
    for field, addresses in (("to", destination.to), ("mail_sender", sender)):
        for address in addresses:
            if not MAIL_ADDRESS.fullmatch(address):
                message = f"{quoted(address)} is not a mail address like ops@example.com"
                raise Invalid(message, field=field)
    if bool(destination.mail_username) != bool(destination.mail_password):
        raise Invalid("a user and a password go together", field="mail_password")
    if destination.mail_username and not destination.mail_server:
        raise Invalid("a user needs a mail server", field="mail_server")
    try:
        return replace(destination, mail_server=read_mail_server(destination.mail_server))
    except ValueError as error:
        raise Invalid(str(error), field="mail_server") from error


def _validate_text(text: str, field: str) -> None:
    if len(text) > _TEXT_LENGTH_MAX or not text.isprintable():
        message = f"{field} is not one line of at most {_TEXT_LENGTH_MAX} characters"
        raise Invalid(message, field=field)
