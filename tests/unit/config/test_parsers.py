"""Text is checked for its purpose, so that a mistake does not cause another error later."""

from __future__ import annotations

import pytest

from decube.config.load import ConfigError, load


@pytest.mark.parametrize(
    ("path", "text", "complaint"),
    [
        ("node.advertise_host", "127.0.0.1:12379", "has a port: write only the host, 127.0.0.1"),
        ("node.advertise_host", "http://a", "is a URL: write only the host"),
        ("node.advertise_host", "0.0.0.0", "means all interfaces"),  # noqa: S104 - rejected
        ("node.advertise_host", "256.1.1.1", "is not a valid IP address"),
        ("node.public_ip", "example.com", "is not an IP address"),
        ("node.public_ip", "127.0.0.1", "is not an address at which clients can reach"),
        ("node.public_ip", "192.0.2.1,192.0.2.2", "has two addresses of one IP family"),
        ("node.advertise_host", "a b", "is not a host name"),
        ("node.advertise_address", "a:0", "is not an address to connect to"),
        ("node.peer_addresses", ":2380", "is not an address to connect to"),
        ("store.endpoints", "etcd:0", "is not an address to connect to"),
        ("api.rest.allowed_hosts", "a.example:443", "has a port"),
        ("api.rest.cors_origins", "a.example", "write it like https://a.example"),
        ("api.rest.cors_origins", "https://a.example/page", "has a path"),
        ("api.rest.cors_headers", "If Match", "is not the name of a header"),
        ("notifications.allowed_networks", "127.0.0.1/8", "has host bits set"),
        ("notifications.mail_server", "mail.example", "write it like smtps://mail.example"),
        ("notifications.mail_server", "smtps://a b", "is not a host name|without a URL"),
        ("notifications.mail_server", "smtps://a@mail.example", "contains a user"),
        ("node.data_dir", "$HOME/decube", r"contains \$HOME, which is not replaced"),
        ("node.data_dir", "${DATA}/decube", r"contains \$\{DATA\}"),
        ("node.data_dir", "/data # all", "contains a comment"),
        ("node.id", "node-1 # the first", "contains a comment"),
        ("node.data_dir", "file:///data", "is a URL: write the path without file://"),
        ("node.data_dir", "C:\\data", "is a path of Windows"),
        ("node.data_dir", '"/data', "has a quotation mark at one end"),
        ("node.data_dir", "/da\rta", r"contains an invisible character \(U\+000D\)"),
        ("node.data_dir", "~no-such-user/decube", "there is no home directory for ~"),
        ("security.cert_file", "$CERT", "contains"),
        ("snapshot.location", "~no-such-user/a", "there is no home directory"),
    ],
)
def test_text_that_cannot_serve_its_purpose_is_rejected(
    path: str, text: str, complaint: str
) -> None:
    """A host with a port passed the check, and clients then waited for an address like a:1:2."""
    with pytest.raises(ConfigError, match=complaint):
        load(flags=[(path, text, "--set")])


@pytest.mark.parametrize(
    "location", ["https://key:hidden@minio/bucket", "s3://key:hidden@bucket", "az://a/b?sig=hidden"]
)
def test_a_location_with_a_password_is_rejected_without_showing_it(location: str) -> None:
    """`decube config show` printed it."""
    with pytest.raises(ConfigError, match="contains credentials or options") as rejected:
        load(environment={"DECUBE_SNAPSHOT_LOCATION": location})
    assert "hidden" not in rejected.value.message


@pytest.mark.parametrize(
    ("path", "text", "value"),
    [
        ("node.advertise_host", "[::1]", "::1"),
        ("node.advertise_host", "decube_1.internal", "decube_1.internal"),
        ("node.id", "node #1", "node #1"),
        ("snapshot.location", "s3://bucket/a$b", "s3://bucket/a$b"),
        ("snapshot.location", "s3://bucket/me@home", "s3://bucket/me@home"),
        ("logging.output", "/dev/stdout", "stdout"),
        ("logging.output", "STDERR", "stderr"),
        ("node.data_dir", "a b/ä#1", "a b/ä#1"),
    ],
)
def test_unusual_text_that_works_is_accepted(path: str, text: str, value: str) -> None:
    settings = load(flags=[(path, text, "--set")]).settings
    section, name = path.split(".")
    assert getattr(getattr(settings, section), name) == value


def test_a_home_directory_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", "/home/a")
    given = {"DECUBE_SECURITY_KEY_FILE": "~/key.pem", "DECUBE_SECURITY_CERT_FILE": "~/cert.pem"}
    assert load(environment=given).settings.security.key_file == "/home/a/key.pem"
