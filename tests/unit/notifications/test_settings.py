"""The section `notifications`, and its earlier name `jobs.notifications`."""

# ruff: noqa: S106 - the secrets of a test

from __future__ import annotations

from decube.config.load import load
from decube.config.sections.notifications import NotificationSettings

EARLIER = {
    "DECUBE_JOBS_NOTIFICATIONS_MAIL_SERVER": "smtps://old.example",
    "DECUBE_JOBS_NOTIFICATIONS_MAIL_USERNAME": "old",
    "DECUBE_JOBS_NOTIFICATIONS_MAIL_PASSWORD": "of the old server",
    "DECUBE_JOBS_NOTIFICATIONS_MAIL_SENDER": "old@example.com",
}


def merged(**variables: str) -> NotificationSettings:
    given = {f"DECUBE_NOTIFICATIONS_{name.upper()}": value for name, value in variables.items()}
    return load(environment=EARLIER | given).settings.merged_notifications()


def test_the_section_wins_over_its_earlier_name() -> None:
    assert merged(
        allowed_networks="10.0.0.0/8", use_proxy="true", signing_secret="s", mail_sender="a@b.c"
    ) == NotificationSettings(
        allowed_networks=("10.0.0.0/8",),
        use_proxy=True,
        signing_secret="s",
        mail_server="smtps://old.example",
        mail_username="old",
        mail_password="of the old server",
        mail_sender="a@b.c",
    )


def test_a_password_is_not_sent_to_the_mail_server_of_the_other_section() -> None:
    settings = merged(mail_server="smtps://new.example")
    assert (settings.mail_username, settings.mail_password) == ("", "")
