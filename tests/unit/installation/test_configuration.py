"""The configuration file of an installed server is written once, and options must agree with it."""

from __future__ import annotations

from pathlib import Path

import pytest

from decube.installation.configuration import ServerSettings, read_options, resolve_settings
from decube.installation.layout import Installation, Layout
from decube.kit.errors import Conflict, Invalid

INSTALLATION = Installation(name="m1", host="10.0.0.1", roles=("server",))


@pytest.fixture
def layout(tmp_path: Path) -> Layout:
    layout = Layout(tmp_path)
    layout.configuration.mkdir(parents=True)
    return layout


def resolve(layout: Layout, *assignments: str, config: Path | None = None) -> ServerSettings:
    given = read_options(config, dict(text.split("=", 1) for text in assignments))
    return resolve_settings(layout, INSTALLATION, given)


def test_a_new_file_is_secure_and_names_no_machine(layout: Layout) -> None:
    server = resolve(layout)
    assert server.settings.security.issue_certificates
    assert server.settings.access.required
    assert all(address.is_any for address in server.listeners().values())
    assert (server.settings.node.id, server.settings.node.advertise_host) == ("m1", "10.0.0.1")
    assert "10.0.0.1" not in server.text
    assert "upgrade.\n  executor_ttl: 2m\n" in server.text


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_set_overrides_config_which_overrides_the_defaults(layout: Layout, encoding: str) -> None:
    file = layout.root / "given.yaml"
    text = (
        "snapshot:\r\n  interval: 2h\r\n  retention_count: 3\r\napi: {rest: {address: ':81'}}\r\n"
    )
    file.write_bytes(text.encode(encoding))
    settings = resolve(layout, "snapshot.retention_count=48", config=file).settings
    assert (settings.snapshot.interval.seconds, settings.snapshot.retention_count) == (7200, 48)
    assert settings.api.rest.address.port == 81


@pytest.mark.parametrize("value", ["no", "010", "1:30", "a: b # c", "null", "12"])
def test_the_file_keeps_text_that_yaml_would_interpret(layout: Layout, value: str) -> None:
    settings = resolve(layout, f"notifications.mail_password={value}").settings
    assert settings.notifications.mail_password == value


@pytest.mark.parametrize(
    ("assignment", "message"),
    [
        ("access.required=false", "needs these settings: access.required: true"),
        ("snapshot.location=file:///srv/backups", "neither a directory nor s3://"),
        ("node.id=other", "differs between servers"),
        ("snapshot.interval=often", r"snapshot.interval: .*\(--set or --config\)"),
        ("orchestrator.agent_enabled=true", "a service of its own"),
    ],
)
def test_settings_that_break_an_installation_are_rejected(
    layout: Layout, assignment: str, message: str
) -> None:
    with pytest.raises(Invalid, match=message):
        resolve(layout, assignment)


def test_an_existing_file_stays_and_options_must_agree_with_it(layout: Layout) -> None:
    text = resolve(layout, "snapshot.interval=2h").text + "# A comment\n"
    layout.settings.write_text(text)
    assert resolve(layout, "snapshot.interval=120m").text == text
    with pytest.raises(Conflict, match=r"other values for snapshot\.interval"):
        resolve(layout, "snapshot.interval=1h")


def test_an_error_in_an_existing_file_names_its_line(layout: Layout) -> None:
    layout.settings.write_text("snapshot:\n  interval: often\n")
    with pytest.raises(Invalid, match=f"{layout.settings}:2"):
        resolve(layout)


def test_only_directories_outside_of_its_own_need_permission(layout: Layout) -> None:
    server = resolve(
        layout,
        "snapshot.location=s3://backups/prod",
        "jobs.log_location=/srv/logs",
        "access.audit.output=/srv/audit/audit.log",
        f"logging.output={layout.server_logs}/decube.log",
    )
    assert set(server.outside_directories(layout)) == {Path("/srv/logs"), Path("/srv/audit")}


def test_a_server_with_an_ipv6_address_listens_on_ipv6(layout: Layout) -> None:
    installation = Installation(name="m1", host="fd00::1", roles=("server",))
    server = resolve_settings(layout, installation, {})
    assert {address.host for address in server.listeners().values()} == {"::"}
