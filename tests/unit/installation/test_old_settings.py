"""An upgrade gives old settings their new names, and leaves the rest of the files as it is."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.config.load import ConfigError, load
from decube.config.sections.notifications import NotificationSettings
from decube.installation.configuration import resolve_settings
from decube.installation.layout import UNITS, Installation, Layout
from decube.installation.old_settings import SettingsFiles, rewrite_old_settings, with_new_names
from decube.installation.server_settings import load_server_settings
from decube.installation.services import render_units
from decube.installation.upgrade.checks import describe_own_release

if TYPE_CHECKING:
    from pathlib import Path

    from decube.config.settings import Settings

INSTALLATION = Installation(name="m1", host="10.0.0.1", roles=("server",))
OLD = """\
jobs:
  # Our relay.
  notifications:
    mail_server: smtps://old.example  # since May
    mail_username: 007
    allowed_networks:
    - 10.0.0.0/8
  # Long jobs.
  executor_ttl: 5m
snapshot:
  anonymous_count_max: 0
"""
NEW = """\
jobs:
  # Our relay.
#   notifications:
#     mail_server: smtps://old.example  # since May
#     mail_username: 007
#     allowed_networks:
#     - 10.0.0.0/8
  # Long jobs.
  executor_ttl: 5m
snapshot:
#   anonymous_count_max: 0

# An upgrade has moved these settings here from the lines that it made comments.
notifications.allowed_networks: ["10.0.0.0/8"]
notifications.mail_server: "smtps://old.example"
notifications.mail_username: "007"
"""
VARIABLE = "DECUBE_JOBS_NOTIFICATIONS_MAIL_PASSWORD='two\nlines'\n"


@pytest.fixture
def layout(tmp_path: Path) -> Layout:
    layout = Layout(tmp_path)
    layout.configuration.mkdir(parents=True)
    return layout


def upgraded(layout: Layout, config: str, environment: str = "") -> Settings:
    layout.settings.write_text(config)
    layout.environment.write_text(environment)
    rewrite_old_settings(layout)
    assert rewrite_old_settings(layout) == []
    return load_server_settings(layout, INSTALLATION).settings


def test_comments_and_other_lines_stay() -> None:
    variables = f"# Mail.\n{VARIABLE}DECUBE_SNAPSHOT_ANONYMOUS_RETENTION=1h\nOTHER=1\n"
    config, environment = with_new_names(SettingsFiles(OLD, variables))
    assert config == NEW
    assert environment == (
        "# Mail.\nDECUBE_NOTIFICATIONS_MAIL_PASSWORD='two\nlines'\n"
        "# DECUBE_SNAPSHOT_ANONYMOUS_RETENTION=1h\nOTHER=1\n"
    )


@pytest.mark.parametrize(
    "config",
    [
        "jobs: {executor_ttl: 5m, notifications: {use_proxy: true}}",
        '{"jobs": {\n"executor_ttl": "5m",\n"notifications": {"use_proxy": true}}}',
        "jobs.notifications.use_proxy: true\r\njobs.executor_ttl: 5m\r\n",
        "jobs:\n  notifications:\n    use_proxy: true\n    mail_server:\n  executor_ttl: 5m",
        "jobs:\n  notifications.use_proxy: >-\n    true\n  executor_ttl: 5m\n",
        "notifications:\n  use_proxy: no\njobs: {executor_ttl: 5m, notifications.use_proxy: true}",
        "jobs:\n  notifications:\n    use_proxy:\ttrue\n  executor_ttl: 5m\t# Long jobs.\n",
        "jobs:\n\xa0\xa0notifications.use_proxy: true\n\xa0\xa0executor_ttl: 5m\n",
    ],
)
def test_every_notation_keeps_its_meaning(layout: Layout, config: str) -> None:
    settings = upgraded(layout, config)
    assert settings.notifications == NotificationSettings(use_proxy=True)
    assert settings.jobs.executor_ttl.seconds == 300


def test_a_tab_in_a_file_without_old_names_stops_no_upgrade(layout: Layout) -> None:
    text = resolve_settings(layout, INSTALLATION, {}).text + "jobs.executor_ttl: 5m\t# Long.\n"
    layout.settings.write_text(text)
    assert "ExecStartPre" not in str(describe_own_release(layout, INSTALLATION))
    assert rewrite_old_settings(layout) == []


def test_a_password_does_not_go_to_the_mail_server_of_the_new_section(layout: Layout) -> None:
    settings = upgraded(layout, OLD + "notifications: {mail_server: smtps://new.example}", VARIABLE)
    assert settings.notifications == NotificationSettings(
        mail_server="smtps://new.example", allowed_networks=("10.0.0.0/8",)
    )


def test_only_the_unit_of_the_new_release_rewrites_the_files(layout: Layout) -> None:
    """The old release asks for the units also in a dry run, which must change nothing."""
    text = resolve_settings(layout, INSTALLATION, {}).text + "snapshot.anonymous_count_max: 3\n"
    layout.settings.write_text(text)
    layout.settings.chmod(0o640)
    assert "upgrade --rewrite-settings" in str(describe_own_release(layout, INSTALLATION))
    assert layout.settings.read_text() == text

    assert rewrite_old_settings(layout) == [layout.settings]
    assert layout.settings.stat().st_mode & 0o777 == 0o640
    assert "ExecStartPre" not in render_units(layout, INSTALLATION)[UNITS["server"]]


def test_a_joining_server_gets_the_new_names(layout: Layout) -> None:
    shared = resolve_settings(layout, INSTALLATION, {}).text + "jobs.notifications.use_proxy: true"
    server = resolve_settings(layout, INSTALLATION, {}, shared)
    assert server.text.endswith('\nnotifications.use_proxy: "true"\n')


def test_a_joining_server_keeps_the_old_variable_with_its_mail_password(layout: Layout) -> None:
    shared = resolve_settings(layout, INSTALLATION, {}).text
    shared += "jobs.notifications.mail_server: smtps://old.example\n"
    layout.environment.write_text(VARIABLE)
    written = resolve_settings(layout, INSTALLATION, {}, shared).text
    assert upgraded(layout, written, VARIABLE).notifications.mail_password == "two\nlines"  # noqa: S105


def test_a_file_that_cannot_be_rewritten_stays_and_names_the_new_key(layout: Layout) -> None:
    config = "jobs:\n  notifications:\n    mail_username: &name a\nnode:\n  id: *name\n"
    with pytest.raises(ConfigError, match=r"config\.yaml:2\); rename it to notifications$"):
        upgraded(layout, config)
    assert layout.settings.read_text() == config


@pytest.mark.parametrize(
    ("variable", "hint"),
    [
        ("DECUBE_JOBS_NOTIFICATIONS_USE_PROXY", "rename it to DECUBE_NOTIFICATIONS_USE_PROXY"),
        ("DECUBE_SNAPSHOT_ANONYMOUS_COUNT_MAX", "delete it"),
    ],
)
def test_without_an_upgrade_the_error_says_what_to_change(variable: str, hint: str) -> None:
    with pytest.raises(ConfigError, match=hint):
        load(environment={variable: "1"})
