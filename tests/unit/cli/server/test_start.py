"""The fast reader of `decube up` options agrees with the parser, or leaves them to the parser."""

from __future__ import annotations

from pathlib import Path

import pytest

from decube.cli.server.start import OPTION_KEYS, StartupOptions, parse_simple_options
from decube.cli.server.up import up
from decube.config.keys import keys
from decube.kit.errors import Invalid


@pytest.fixture(autouse=True)
def clean(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("DECUBE_CONFIG", raising=False)


def test_options_with_a_value_are_read() -> None:
    typed = ["--data-dir", "d", "--rest-address=a:1", "--set", "node.id=x=y", "--set=etcd.name=n"]
    assert parse_simple_options(typed) == StartupOptions(
        None, (("--data-dir", "d"), ("--rest-address", "a:1")), ("node.id=x=y", "etcd.name=n")
    )
    assert parse_simple_options([]) == StartupOptions()
    assert parse_simple_options(["--config", "f.yaml"]) == StartupOptions(Path("f.yaml"))


def test_the_configuration_file_may_come_from_the_environment(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("DECUBE_CONFIG", "e.yaml")
    assert parse_simple_options([]) == StartupOptions(Path("e.yaml"))
    assert parse_simple_options(["--config=f.yaml"]) == StartupOptions(Path("f.yaml"))


def test_a_switch_needs_no_value() -> None:
    typed = ["--orchestrator", "--log-level", "warn"]
    assert parse_simple_options(typed) == StartupOptions(
        None, (("--orchestrator", "true"), ("--log-level", "warn"))
    )
    assert (
        StartupOptions(options=(("--orchestrator", "true"),)).load().settings.orchestrator.enabled
    )


def test_an_agent_needs_the_orchestrator() -> None:
    """The fast reader only enabled the agent, which then had no effect."""
    given = parse_simple_options(["--agent"])
    assert given is not None
    found = given.load().settings.orchestrator
    assert found.enabled
    assert found.agent_enabled


@pytest.mark.parametrize(
    "typed",
    [["--help"], ["--data-dir"], ["--data-dir", "--help"], ["--unknown", "x"], ["word"], ["-h"]],
)
def test_other_arguments_are_left_to_the_parser(typed: list[str]) -> None:
    assert parse_simple_options(typed) is None


def test_an_empty_value_is_read_where_it_has_a_meaning() -> None:
    """`decube doctor` did not find the settings of a server that had an empty option."""
    assert parse_simple_options(["--lost-secret="]) == StartupOptions(
        None, (("--lost-secret", ""),)
    )
    assert parse_simple_options(["--endpoints="]) is None
    assert parse_simple_options(["--data-dir", ""]) is None


def test_the_fast_reader_knows_all_options_of_the_parser() -> None:
    typed = {f"--{name.replace('_', '-')}" for name in up.__annotations__ if name != "return"}
    assert typed == {*OPTION_KEYS, "--config", "--assignments"}
    assert {key for paths in OPTION_KEYS.values() for key in paths} <= set(keys())


def test_a_data_directory_overrides_the_directories_of_etcd(tmp_path: Path) -> None:
    file = tmp_path / "config.yaml"
    file.write_text("etcd: {data_dir: /elsewhere, wal_dir: /elsewhere/wal}\n")
    settings = StartupOptions(file, (("--data-dir", "/d"),)).load().settings
    assert settings.node.data_dir == "/d"
    assert (settings.etcd.data_dir, settings.etcd.wal_dir) == ("", "")


def test_endpoints_select_the_backend_etcd() -> None:
    settings = StartupOptions(options=(("--endpoints", "a:1,b:2"),)).load().settings
    assert (settings.store.backend, settings.store.endpoints) == ("etcd", ("a:1", "b:2"))


def test_an_assignment_without_a_value_is_rejected() -> None:
    with pytest.raises(Invalid, match=r'"node.id" is not KEY=VALUE'):
        StartupOptions(assignments=("node.id",)).load()
