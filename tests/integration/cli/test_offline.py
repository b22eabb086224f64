"""Commands that do not need a server: version, configuration, completion, help."""

from __future__ import annotations

import json
import os
import re
import subprocess
from typing import TYPE_CHECKING

import pytest
import yaml
from tests.support.cli import InnerCli
from tools.servers import DECUBE

if TYPE_CHECKING:
    from pathlib import Path

NO_SERVER = "these commands need no server"


@pytest.fixture
def cli() -> InnerCli:
    return InnerCli(reason=NO_SERVER)


def test_version_is_one_line_or_json(cli: InnerCli) -> None:
    (line,) = cli("version").stdout.splitlines()
    assert line.split()[0] == "decube"
    assert json.loads(cli("version", "-o", "json").stdout) == {"version": line.split()[1]}


def test_version_and_help_also_work_in_their_common_forms(cli: InnerCli) -> None:
    assert cli("--version").stdout == cli("version").stdout
    assert cli("help").stdout == cli("--help").stdout
    assert cli("help", "kv", "get").stdout == cli("kv", "get", "--help").stdout


def test_a_failed_write_of_the_output_is_reported(cli: InnerCli) -> None:
    for command in ("version", "config default", "config show", "config schema"):
        done = subprocess.run(
            ["bash", "-c", f"{cli.program()} {command} > /dev/full"],
            capture_output=True,
            text=True,
            check=False,
        )
        message = "decube: cannot write the output: no space left on device\n"
        assert (done.returncode, done.stderr) == (9, message)


def test_config_show_prints_values_and_their_sources(tmp_path: Path) -> None:
    file = tmp_path / "config.yaml"
    file.write_text("node:\n  id: from-file\napi:\n  grpc:\n    address: 127.0.0.1:9090\n")
    cli = InnerCli({"DECUBE_CONFIG": str(file), "DECUBE_ETCD_NAME": "from-env"}, reason=NO_SERVER)
    shown = cli("config", "show", "--set", "api.rest.address=127.0.0.1:7", "--changed").stdout
    rows = [line.split() for line in shown.splitlines()[1:]]
    assert rows == [
        ["node.id", '"from-file"', f"{file}:2"],
        ["etcd.name", '"from-env"', "DECUBE_ETCD_NAME"],
        ["api.rest.address", '"127.0.0.1:7"', "--set"],
    ]
    settings = yaml.safe_load(cli("config", "show", "--changed", "-o", "yaml").stdout)
    assert settings == {"node": {"id": "from-file"}, "etcd": {"name": "from-env"}}
    settings = yaml.safe_load(cli("config", "show", "-o", "yaml").stdout)
    assert settings["node"]["id"] == "from-file"
    assert settings["api"]["grpc"]["address"] == "127.0.0.1:9090"


def test_paths_are_not_wrapped_on_a_narrow_terminal(cli: InnerCli, tmp_path: Path) -> None:
    file = tmp_path / ("long" * 20) / "config.yaml"
    file.parent.mkdir()
    file.write_text("node:\n  advertise_host: host.of.this.node\n")
    ours, theirs = os.openpty()
    subprocess.run(
        [cli.program(), "config", "show", "--changed", "--config", file],
        env={**os.environ, "COLUMNS": "60", "TERM": "xterm"},
        stdout=theirs,
        check=True,
    )
    os.close(theirs)
    _head, line = os.read(ours, 65536).decode().splitlines()
    os.close(ours)
    assert line.split() == ["node.advertise_host", '"host.of.this.node"', f"{file}:2"]


def test_config_check_accepts_the_output_of_config_default(cli: InnerCli, tmp_path: Path) -> None:
    file = tmp_path / "config.yaml"
    file.write_text(cli("config", "default").stdout)
    assert cli("config", "check", "--config", str(file)).returncode == 0
    schema = json.loads(cli("config", "schema").stdout)
    assert schema["title"] == "DeCube configuration"
    assert schema["description"].startswith("The configuration file of decube up.")


def test_config_check_reports_errors_with_file_and_line(cli: InnerCli, tmp_path: Path) -> None:
    file = tmp_path / "config.yaml"
    file.write_text("node:\n  ide: x\napi:\n  rest: {enabled: maybe}\n")
    done = cli("config", "check", "--config", str(file))
    assert done.returncode == 2
    assert f"node.ide: no such setting ({file}:2); did you mean node.id?" in done.stderr
    assert f'api.rest.enabled: "maybe" is neither true nor false ({file}:4)' in done.stderr
    done = cli("config", "check", "--set", "jobs.log_location=file:///logs")
    assert (done.returncode, "jobs.log_location" in done.stderr) == (2, True)
    done = cli("config", "check", "--set", "node.id")
    assert (done.returncode, "KEY=VALUE" in done.stderr) == (2, True)


def test_the_completion_script_completes_in_a_shell(cli: InnerCli) -> None:
    script = cli("completion", "print", "bash").stdout
    typed = (
        f"COMP_WORDS=({DECUBE} pod); COMP_CWORD=1; COMP_LINE='decube pod'; COMP_POINT=10\n"
        "$(complete -p decube | sed 's/.*-F \\([^ ]*\\).*/\\1/'); echo ${COMPREPLY[@]}"
    )
    done = subprocess.run(
        ["bash"], input=f"{script}\n{typed}", capture_output=True, text=True, check=True
    )
    assert done.stdout.split() == ["pods"], done.stderr


def test_an_empty_variable_counts_as_unset(cli: InnerCli) -> None:
    help_text = cli("kv", "get", "--help").stdout + cli("config", "show", "--help").stdout
    # This variable is only in an example.
    variables = set(re.findall(r"DECUBE_[A-Z_]+", help_text)) - {"DECUBE_NODE_ID"}
    assert {"DECUBE_CACERT", "DECUBE_ENDPOINTS", "DECUBE_CONFIG"} < variables
    empty = cli.with_variables(**dict.fromkeys(variables, ""))
    for command in (
        ("status", "--address", "127.0.0.1:1"),
        ("kv", "get", "a", "--endpoints", "127.0.0.1:1"),
        ("kv", "get", "a", "--address", "127.0.0.1:1"),
    ):
        done = empty(*command)
        assert done.returncode == 7
        assert "127.0.0.1:1: connection refused" in done.stderr
    assert empty("config", "check").returncode == 0


def test_help_omits_empty_defaults(cli: InnerCli) -> None:
    shown = cli("pods", "create", "--help").stdout
    assert "[default: 10s]" in shown
    for nothing in ("()", '""', "None"):
        assert f"[default: {nothing}]" not in shown


@pytest.mark.parametrize(
    "command",
    [
        "up",
        "status",
        "pods create",
        "pods watch",
        "kv get",
        "kv lease grant",
        "config show",
        "completion install",
        "version",
    ],
)
def test_every_help_has_an_example(cli: InnerCli, command: str) -> None:
    help_text = cli(*command.split(), "--help").stdout
    assert "For example:" in help_text
    assert f"decube {command}" in help_text


def test_an_unreachable_location_is_not_reported_as_an_unreachable_server(tmp_path: Path) -> None:
    cli = InnerCli(
        {
            "AWS_ENDPOINT_URL": "http://127.0.0.1:9",
            "AWS_ACCESS_KEY_ID": "a",
            "AWS_SECRET_ACCESS_KEY": "b",
        },
        reason=NO_SERVER,
    )
    into = str(tmp_path / "new")
    for _ in range(4):  # a process that exits while the client's threads run can abort
        done = cli("snapshots", "restore", "--from", "s3://bucket/prod", "--data-dir", into)
        assert done.returncode == 7, done.stderr
        assert done.stderr.startswith("decube: cannot list s3://bucket/prod"), done.stderr
        assert "is the server running?" not in done.stderr


def test_the_completion_of_clusters_is_the_script_for_bash(cli: InnerCli) -> None:
    script = cli("completion", "print", "bash").stdout
    assert cli("cluster", "completion").stdout.strip() == script.strip() != ""
