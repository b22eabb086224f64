"""`~` in the paths of commands, and empty values."""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.support.cli import Cli, InnerCli

from decube.cli.command_list import app
from decube.cli.executor.start import parse_simple_options


@pytest.mark.parametrize(
    "typed",
    [
        "get pods --kubeconfig ~no-user/x",
        "get pods --watch=no --kubeconfig ~no-user/x",
        "KUBECONFIG get pods",
        "snapshots restore --from-etcd ~no-user/x --data-dir ~no-user/y --yes",
    ],
)
def test_an_unknown_user_is_part_of_the_name(
    typed: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It caused a traceback."""
    monkeypatch.chdir(tmp_path)
    words = typed.split()
    environment = {words.pop(0): "~no-user/x"} if words[0].isupper() else {}
    done = InnerCli({**environment, "DECUBE_ADDRESS": "unix:no-server.sock"})(*words)
    assert done.returncode != 0
    assert "~no-user/x" in done.stderr


def test_the_home_directory_is_expanded_in_every_path(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A shell leaves `--cacert=~/ca.pem` as it is, and only some options expanded it."""
    monkeypatch.setenv("HOME", str(tmp_path))
    assert f"{tmp_path}/ca.pem" in InnerCli()("whoami", "--cacert=~/ca.pem").stderr
    assert f"{tmp_path}/a.yaml" in InnerCli()("apply", "--file=~/a.yaml").stderr
    assert parse_simple_options(["--data-dir=~/a"]) == {"data_dir": tmp_path / "a"}


@pytest.mark.parametrize("command", ["up", "cluster run", "cluster status"])
def test_the_home_directory_is_expanded_in_a_configuration_file(
    command: str, tmp_path: Path
) -> None:
    """These commands read the option themselves, and did not find the file."""
    done = Cli({"HOME": str(tmp_path)})(*command.split(), "--config=~/a.yaml")
    assert (done.returncode, f"{tmp_path}/a.yaml" in done.stderr) == (2, True), done.stderr


def test_a_directory_can_be_called_tilde(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """`./~/a.yaml` was read from the home directory."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    assert f"{tmp_path}/~/a.yaml" in InnerCli()("apply", "-f", "./~/a.yaml").stderr
    assert f"{tmp_path}/home/a.yaml" in InnerCli()("apply", "-f", "~/a.yaml").stderr


@pytest.mark.parametrize(
    ("typed", "name"),
    [
        (("delete", "-f", "a", "-f", ""), "--file"),
        (("apply", "--file="), "--file"),
        (("status", "--address", ""), "--address"),
        (("up", "--data-dir", ""), "--data-dir"),
        (("delete", "pod", "a", "--kubeconfig", ""), "--kubeconfig"),
        (("--address", "", "jobs", "delete", "a"), "--address"),
        (("kv", "del", "a", "--endpoints="), "--endpoints"),
        (("agent", "reset", "--data-dir", ""), "--data-dir"),
        (("cluster", "restore", "--snapshot", ""), "--snapshot"),
        (("snapshots", "restore", "a", "--to-time", ""), "--to-time"),
        (("up", "--endpoints", ""), "--endpoints"),
        (("access", "tokens", "create", "--signed", "--service", ""), "--service"),
        (("access", "tokens", "create", "--signed", "--audience", ""), "--audience"),
        (("nodes", "token", "create", "--name", ""), "--name"),
        (("access", "apply", "--file", ""), "--file"),
        (("access", "grant", "view", "--user", "eve", "-n", ""), "-n"),
        (("access", "revoke", "view", "--user", "eve", "--namespace="), "--namespace"),
        (("snapshots", "restore", "a", "--from", ""), "--from"),
        (("snapshots", "restore", "a", "--to-endpoint", ""), "--to-endpoint"),
        (("access", "tokens", "create", "bob", "--expires", ""), "--expires"),
        (("leases", "run", "--name", "", "--", "true"), "--name"),
        (("delete", "cm", ""), "RESOURCES"),
        (("delete", "cm", "a", "", "--wait=no"), "RESOURCES"),
        (("history", "cm", ""), "RESOURCE"),
        (("drain", ""), "NODE"),
        (("access", "delete", "clusterroles", ""), "NAME"),
        (("jobs", "secrets", "remove", "a", ""), "NAME"),
    ],
)
def test_an_empty_value_is_rejected(typed: tuple[str, ...], name: str) -> None:
    """An unset variable selected all objects or namespaces, `.`, or a restore in place."""
    done = InnerCli({"DECUBE_ADDRESS": "127.0.0.1:1"})(*typed)
    assert (done.returncode, f"for {name}: it is empty" in done.stderr) == (2, True), done.stderr


@pytest.mark.parametrize(
    ("typed", "name", "expected"),
    [
        (("certs", "init", "--dir", ""), "directory", Path()),
        (("executor", "start", "--registries", ""), "registries", Path()),
        (("executor", "start", "--containerd", ""), "containerd", Path()),
        (("jobs", "download", "a", "--to", ""), "to", Path()),
        (("exec", "web", "--", "echo", ""), "command", ("echo", "")),
        (("get", "pods", "-l", ""), "selector", ""),
    ],
)
def test_other_empty_values_are_accepted(
    typed: tuple[str, ...], name: str, expected: object
) -> None:
    """Scripts broke that name the current directory so, or pass an option that is not used."""
    _, bound, _ = app.parse_args(typed, exit_on_error=False)
    assert bound.arguments[name] == expected
