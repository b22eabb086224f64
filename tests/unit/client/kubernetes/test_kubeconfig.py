"""Kubeconfig files as kubectl and people write them."""

from __future__ import annotations

import base64
import os
import ssl
from typing import TYPE_CHECKING

import pytest
import yaml
from tests.support.access.certificates import TestCa

from decube.client.kubernetes import kubeconfig_entries
from decube.client.kubernetes.failover import RelayConfig, failover_kubeconfig
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from pathlib import Path
    from typing import Any

    from decube.client.destination import Destination
    from decube.client.kubernetes.kubeconfig import Purpose


def config(**user: Any) -> dict[str, Any]:  # noqa: ANN401 - what YAML holds
    return {
        "current-context": "a",
        "contexts": [
            {"name": "a", "context": {"cluster": "c", "user": "u", "namespace": "team"}},
            {"name": "b", "context": {"cluster": "missing", "user": "u"}},
        ],
        "clusters": [{"name": "c", "cluster": {"server": "http://127.0.0.1:6443/prefix/"}}],
        "users": [{"name": "u", "user": user}],
    }


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_the_current_context_is_loaded(tmp_path: Path, encoding: str) -> None:
    file = tmp_path / "config"
    file.write_bytes(yaml.safe_dump(config(token="t")).replace("\n", "\r\n").encode(encoding))  # noqa: S106 - no secret
    access = load_client_config(file)
    to = access.destination
    assert (to.host, to.port, to.base, to.context) == ("127.0.0.1", 6443, "/prefix", None)
    assert (access.token, access.namespace) == ("t", "team")


def test_a_token_file_is_relative_to_the_kubeconfig(tmp_path: Path) -> None:
    (tmp_path / "token").write_text("from-file\n")
    (tmp_path / "config").write_text(yaml.safe_dump(config(tokenFile="token")))
    assert load_client_config(tmp_path / "config").token == "from-file"  # noqa: S105 - no secret


@pytest.mark.parametrize(
    ("text", "context", "reason"),
    [
        (None, "", "cannot read"),
        ("a: [", "", "is not YAML"),
        ("text", "", "is not a kubeconfig"),
        ("contexts: []", "", "no current context"),
        (yaml.safe_dump(config()), "z", 'no context "z"'),
        (yaml.safe_dump(config()), "b", 'no cluster "missing"'),
        (yaml.safe_dump(config(exec={"command": "aws"})), "", "has `exec`, but needs"),
        (yaml.safe_dump(config(**{"as-groups": ["a"]})), "", "without `as`"),
        (yaml.safe_dump(config(token="a\nb")), "", "token has a line break"),  # noqa: S106
        (yaml.safe_dump(config(tokenFile=["a"])), "", "`tokenFile` has to be a string"),
        (yaml.safe_dump(config() | {"users": {"u": {}}}), "", "`users` has to be a list"),
        (yaml.safe_dump(config()).replace("http:", "ftp:"), "", "is not a URL"),
    ],
)
def test_what_cannot_be_used_is_named(
    tmp_path: Path, text: str | None, context: str, reason: str
) -> None:
    file = tmp_path / "config"
    if text is not None:
        file.write_text(text)
    with pytest.raises(Invalid, match=reason):
        load_client_config(file, context)


def test_a_missing_file_of_a_kubeconfig_is_named(tmp_path: Path) -> None:
    """It was a traceback."""
    file = tmp_path / "config"
    file.write_text(yaml.safe_dump(config(tokenFile="moved")))
    with pytest.raises(Invalid, match=f"cannot read {tmp_path}/moved"):
        load_client_config(file)


def test_listed_files_are_merged_as_by_kubectl(tmp_path: Path) -> None:
    """The first file with a name wins, and file names are relative to the file that has them."""
    first, empty, last = tmp_path / "users" / "config", tmp_path / "empty", tmp_path / "config"
    first.parent.mkdir()
    first.write_text(yaml.safe_dump({"users": config(tokenFile="token")["users"]}))
    first.with_name("token").write_text("first\r\n")
    empty.touch()
    last.write_text(yaml.safe_dump(config(tokenFile="absent")))
    found = load_client_config(f"{tmp_path}/missing:{first}::{empty}:{last}")
    assert found.token == "first"  # noqa: S105 - no secret
    with pytest.raises(Invalid, match="KUBECONFIG names no file"):
        load_client_config(f"{tmp_path}/missing")


def test_a_token_does_not_leave_the_machine_without_tls(tmp_path: Path) -> None:
    """It was sent in clear text. kubectl omits it, and so works through `kubectl proxy`."""

    def load(scheme: str, **user: str) -> str:
        text = yaml.safe_dump(config(**user)).replace("http://127.0.0.1", f"{scheme}://a.example")
        (tmp_path / "config").write_text(text)
        return load_client_config(tmp_path / "config").token

    (tmp_path / "token").write_text("t")
    assert (load("https", tokenFile="token"), load("http", tokenFile="token")) == ("t", "")


def destination(
    directory: Path, fields: dict[str, object], purpose: Purpose = "command", name: str = "c"
) -> Destination:
    """Load a kubeconfig with this cluster, and a user that it does not define."""
    content = {
        "contexts": [{"name": "a", "context": {"cluster": name, "user": "undefined"}}],
        "clusters": [{"name": name, "cluster": {"server": "https://a.test", **fields}}],
    }
    (directory / "config").write_text(yaml.safe_dump(content))
    return load_client_config(directory / "config", "a", purpose=purpose).destination


def test_a_server_without_a_scheme_is_plain_http(tmp_path: Path) -> None:
    to = destination(tmp_path, {"server": "localhost:8001"})
    assert (to.host, to.port, to.context) == ("localhost", 8001, None)


def test_a_quoted_false_does_not_turn_off_verification(tmp_path: Path) -> None:
    tls = destination(tmp_path, {"insecure-skip-tls-verify": "false"}).context
    assert tls is not None
    assert tls.verify_mode == ssl.CERT_REQUIRED


@pytest.mark.parametrize(
    ("purpose", "name", "fields", "proxy"),
    [
        ("command", "c", {}, "variable"),
        ("command", "c", {"server": "http://a.test"}, None),
        ("command", "decube", {}, None),
        ("command", "decube", {"proxy-url": "socks5://own"}, "own"),
        ("executor", "decube", {}, "variable"),
        ("component", "c", {}, None),
    ],
)
def test_the_purpose_decides_about_the_proxy(  # noqa: PLR0913, PLR0917 - a table
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    purpose: Purpose,
    name: str,
    fields: dict[str, object],
    proxy: str | None,
) -> None:
    monkeypatch.setattr(os, "environ", dict.fromkeys(("HTTPS_PROXY", "HTTP_PROXY"), "variable"))
    found = destination(tmp_path, fields, purpose, name).proxy
    assert (found.host if found else None) == proxy


def test_a_command_may_bypass_only_the_proxy_of_the_variables(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "environ", {"HTTPS_PROXY": "variable"})
    assert destination(tmp_path, {}).may_bypass_proxy
    assert not destination(tmp_path, {"proxy-url": "own"}).may_bypass_proxy
    assert not destination(tmp_path, {}, "executor").may_bypass_proxy
    monkeypatch.setattr(os, "environ", {"HTTPS_PROXY": "socks4://variable"})
    assert destination(tmp_path, {}).proxy is None


def test_an_executor_reaches_the_servers_of_a_relay_directly(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As the relay does, which an executor used to run."""
    monkeypatch.setattr(os, "environ", {"HTTPS_PROXY": "variable"})
    ca = TestCa(tmp_path).ca_file.read_text()
    relay = RelayConfig(port=1, servers=("a.test:6443",), ca=ca, token="t")  # noqa: S106
    (tmp_path / "config").write_bytes(failover_kubeconfig(relay, {}, user="u", program="decube"))
    to = load_client_config(tmp_path / "config", purpose="executor").destination
    assert (to.host, to.proxy) == ("a.test", None)


def test_an_executor_reads_files_that_kubectl_rejects(tmp_path: Path) -> None:
    """Earlier releases did: a name twice, no server, and base64 in a folded scalar."""
    content = config(token="old")  # noqa: S106 - no secret
    content["users"].append({"name": "u", "user": {"token": "new"}})
    content["clusters"].append({"name": "c", "cluster": {}})
    (tmp_path / "config").write_text(yaml.safe_dump(content))
    found = load_client_config(tmp_path / "config", purpose="executor")
    assert (found.token, found.destination.address) == ("new", "http://localhost:8080")
    assert load_client_config(tmp_path / "config").token == "old"  # noqa: S105 - no secret
    folded = base64.encodebytes(TestCa(tmp_path).ca_file.read_bytes()).decode().replace("\n", " ")
    tls = destination(tmp_path, {"certificate-authority-data": folded}, "executor").context
    assert tls is not None
    assert tls.cert_store_stats()["x509"] == 1


def test_a_pod_uses_its_service_account(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    TestCa(tmp_path).ca_file.rename(tmp_path / "ca.crt")
    (tmp_path / "token").write_text("t")
    (tmp_path / "namespace").write_text("jobs")
    monkeypatch.setattr(kubeconfig_entries, "SERVICE_ACCOUNT_DIRECTORY", tmp_path)
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "fd00::1")
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", "443")
    found = load_client_config("", purpose="executor")
    assert found.destination.address == "https://[fd00::1]:443"
    assert (found.token, found.namespace) == ("t", "jobs")
