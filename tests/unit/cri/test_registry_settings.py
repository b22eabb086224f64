"""The registries file, and the files of containerd that result from it."""

from __future__ import annotations

import tomllib
from typing import TYPE_CHECKING

import pytest

from decube.cri.registries.hosts import render_hosts_files
from decube.cri.registries.settings_file import read_registry_settings
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from pathlib import Path

    from decube.cri.registries.settings import RegistrySettings

FILE = """\
mirrors:
  docker.io:
    endpoint:
      - "https://Mirror.example:5000/v2/hub/"
      - localhost:5000
  "*":
configs:
  https://index.docker.io/v1/:
    auth:
      auth: aHViOmE6Yg==
  "mirror.example:5000":
    auth: {username: shop, password: 0123}
    tls:
      insecure_skip_verify: true
"""


def read(directory: Path, text: str, encoding: str = "utf-8") -> RegistrySettings:
    file = directory / "registries.yaml"
    file.write_text(text, encoding)
    return read_registry_settings(file)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_file_of_k3s_gives_mirrors_and_credentials(tmp_path: Path, encoding: str) -> None:
    settings = read(tmp_path, FILE.replace("\n", "\r\n"), encoding)
    auths = settings.credentials_for("docker.io")
    assert [(auth.server_address, auth.username, auth.password) for auth in auths] == [
        ("https://mirror.example:5000", "shop", "0123"),
        ("https://registry-1.docker.io", "hub", "a:b"),
    ]
    assert settings.credentials_for("quay.io") == []
    assert "0123" not in repr((settings, auths))
    files = {name: tomllib.loads(text) for name, text in render_hosts_files(settings).items()}
    assert files.keys() == {"docker.io", "_default", "mirror.example:5000"}
    capabilities = {"capabilities": ["pull", "resolve"]}
    assert files["docker.io"] == {
        "server": "https://registry-1.docker.io",
        "host": {
            "https://mirror.example:5000/v2/hub": capabilities
            | {"override_path": True, "skip_verify": True},
            "http://localhost:5000": capabilities,
        },
    }


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("configs: {a: {auth: {password: *hunter2}}}", r"not valid YAML \(line 1"),
        ("configs:\n a:\n  auth:\n   password: !hunter2", "password must be a string"),
        ("configs: {a: {auth: {hunter2: x}}}", "configs.a.auth has an unknown field in line 1"),
        ("configs: {a: {auth: {password: hunter2}}}", "needs username and password"),
        ("configs: {a: {auth: {auth: hunter2}}}", "not USER:PASSWORD in base64"),
        ("configs: {'*': {auth: {token: hunter2}}}", "sent to every registry"),
        ("configs: {'me:hunter2@a': {}}", "is not HOST"),
        ("configs: {'../a': {}}", "is not HOST"),
        ("configs: {a: {}, A: {}}", "has a twice"),
        ("configs: {a: {tls: {ca_file: none.pem}}}", "cannot read configs.a.tls.ca_file"),
        ("configs: {a: {tls: {ca_file: registries.yaml}}}", "not a usable certificate"),
        ("configs: {a: {tls: {cert_file: a.pem}}}", "go together"),
        ("configs: {a: {tls: {insecure_skip_verify: maybe}}}", "true or false"),
        ("mirrors: {a: {endpoint: ['https://me:hunter2@b']}}", "credentials belong in configs"),
        ("mirrors: {a: {rewrite: {b: c}}}", "put the prefix in the endpoint"),
        ("mirrors: [a]", "must be a map"),
    ],
)
def test_an_error_says_where_and_shows_no_secret(tmp_path: Path, text: str, reason: str) -> None:
    with pytest.raises(Invalid, match=reason) as raised:
        read(tmp_path, text)
    assert "hunter2" not in raised.value.message
