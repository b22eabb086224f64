"""Kubeconfig files as kubectl and people write them."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
import yaml

from decube.client.kubernetes.kubeconfig import load_client_config, load_merged_client_config
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from pathlib import Path
    from typing import Any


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
        (yaml.safe_dump(config(exec={"command": "aws"})), "", "use kubectl"),
        (yaml.safe_dump(config(**{"as": "viewer"})), "", "impersonates another one"),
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
    found = load_merged_client_config(f"{tmp_path}/missing:{first}::{empty}:{last}")
    assert found.token == "first"  # noqa: S105 - no secret
    with pytest.raises(Invalid, match="KUBECONFIG names no file"):
        load_merged_client_config(f"{tmp_path}/missing")


def test_a_token_does_not_leave_the_machine_without_tls(tmp_path: Path) -> None:
    """It was sent in clear text. kubectl omits it, and so works through `kubectl proxy`."""

    def load(scheme: str, **user: str) -> str:
        text = yaml.safe_dump(config(**user)).replace("http://127.0.0.1", f"{scheme}://a.example")
        (tmp_path / "config").write_text(text)
        return load_client_config(tmp_path / "config").token

    (tmp_path / "token").write_text("t")
    assert (load("https", tokenFile="token"), load("http", tokenFile="token")) == ("t", "")
