"""The settings of the server reach webhooks and mails."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
from tests.support.network.smtp import mail_server
from tests.unit.jobs.notifications.receiver import ACCEPTED, receiver
from tests.unit.jobs.notifications.runs import ended_run

from decube.config.load import load
from decube.config.warnings import collect_config_warnings
from decube.jobs.notifications.delivery import delivery_of
from decube.jobs.types import Notification
from decube.kit.errors import Invalid

NOW = datetime(2026, 1, 1, tzinfo=UTC)
MAIL = Notification("mail", to="ops@example.com")


async def secret_of(job: str, name: str) -> str:
    raise NotImplementedError


async def test_notifications_follow_the_settings() -> None:
    async with receiver(ACCEPTED) as (url, requests), mail_server() as (mail_url, mails):
        flags = {
            "allowed_networks": "127.0.0.0/8",
            "signing_secret": "a secret",
            "mail_server": mail_url,
            "mail_username": "decube",
            "mail_password": "hidden",
            "mail_sender": "decube@example.com",
        }
        given = [(f"notifications.{name}", text, "--set") for name, text in flags.items()]
        delivery = delivery_of(load(flags=given).settings.notifications, secret_of)
        for receiver_of_run in (Notification("webhook", to=url), MAIL):
            await delivery.send(ended_run(), receiver_of_run, "1.0", NOW)
    assert b"\r\nwebhook-signature: v1," in requests[0]
    assert mails[0] == b"\0decube\0hidden"
    assert b"From: decube@example.com\r\n" in mails[1]


@pytest.mark.parametrize("use_proxy", ["true", "false"])
async def test_webhooks_use_the_proxy_only_on_request(
    monkeypatch: pytest.MonkeyPatch, use_proxy: str
) -> None:
    """`0.0.0.0` leads to this machine, but unlike loopback it does not bypass a proxy."""
    flags = {"allowed_networks": "0.0.0.0/32", "use_proxy": use_proxy}
    given = [(f"notifications.{name}", text, "--set") for name, text in flags.items()]
    delivery = delivery_of(load(flags=given).settings.notifications, secret_of)
    async with receiver(ACCEPTED) as (url, requests):
        monkeypatch.setenv("HTTP_PROXY", url)
        monkeypatch.setenv("NO_PROXY", "none.test")
        hook = Notification("webhook", to=url.replace("127.0.0.1", "0.0.0.0"))  # noqa: S104
        await delivery.send(ended_run(), hook, "1.0", NOW)
    assert requests[0].startswith(b"POST http://") == (use_proxy == "true")


async def test_without_a_mail_server_a_mail_is_rejected_with_the_name_of_the_setting() -> None:
    delivery = delivery_of(load().settings.notifications, secret_of)
    with pytest.raises(Invalid, match=r"set notifications.mail_server"):
        await delivery.send(ended_run(), MAIL, "1.0", NOW)


async def test_a_signing_secret_without_a_key_signs_nothing() -> None:
    """`whsec_$UNSET` signed with an empty key, which anybody has. Then it stopped the server."""
    flags = {"allowed_networks": "127.0.0.0/8", "signing_secret": "whsec_"}
    loaded = load(flags=[(f"notifications.{key}", text, "--set") for key, text in flags.items()])
    assert any("no key after whsec_" in warning.text for warning in collect_config_warnings(loaded))
    delivery = delivery_of(loaded.settings.notifications, secret_of)
    async with receiver(ACCEPTED) as (url, requests):
        await delivery.send(ended_run(), Notification("webhook", to=url), "1.0", NOW)
    assert b"webhook-id" in requests[0]
    assert b"webhook-signature" not in requests[0]
