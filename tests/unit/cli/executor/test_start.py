"""How an executor gets its options, and what it imports."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from decube.cli import server_selection
from decube.cli.executor.start import build_executor_options, parse_simple_options
from decube.kit.errors import Invalid, Unavailable

# As in https://github.com/gopay-bootcamp/octavius
OCTAVIUS = {
    "log_level": "info",
    "cp_host": "localhost:3000",
    "ping_interval": 2,
    "access_token": "something",
    "id": "random-ID",
    "conn_time_out": 10,
    "log_file_path": "executor.log",
    "log_file_max_size_in_mb": 100,
    "kube_config": "out-of-cluster",
    "job_pod_annotations": '{"key.one":"true"}',
}


@pytest.fixture(autouse=True)
def _directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for name in ("DECUBE_ADDRESS", "DECUBE_CACERT", "DECUBE_CERT", "DECUBE_KEY"):
        monkeypatch.delenv(name, raising=False)


def test_usual_options_need_no_parser(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DECUBE_ADDRESS", "HOST:1")
    typed = parse_simple_options(
        ["--label", "a=b", "--label=c=d=e", "--capacity", "4", "--grace", "5m"]
    )
    assert typed is not None
    options = build_executor_options(typed)
    assert (options.server, options.labels) == ("HOST:1", {"a": "b", "c": "d=e"})
    assert (options.capacity, options.grace_s) == (4, 300.0)


@pytest.mark.parametrize(
    "typed", [["--help"], ["--capacity"], ["--capacity", "x"], ["--label", "a"], ["more"]]
)
def test_the_parser_handles_mistakes(typed: list[str]) -> None:
    assert parse_simple_options(typed) is None


def test_octavius_file_loads_unchanged(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    Path("executor_config.json").write_text(json.dumps(OCTAVIUS))
    options = build_executor_options({"capacity": 2})
    assert (options.server, options.name, options.token) == (
        "localhost:3000",
        "random-id",
        "something",
    )
    assert (options.log_output, options.log_bytes_max) == ("executor.log", 100 << 20)
    assert "meaning here: ping_interval" in capsys.readouterr().err
    assert (options.runtime, options.cluster.annotations) == ("kubernetes", {"key.one": "true"})
    with pytest.raises(Invalid, match="only for --runtime kubernetes"):
        build_executor_options({"runtime": "process", "namespace": "jobs"})
    monkeypatch.setenv("CP_HOST", "other:3000")
    assert build_executor_options({}).server == "other:3000"
    assert build_executor_options({"server": "typed:1"}).server == "typed:1"


@pytest.mark.parametrize(("theirs", "ours"), [("INFO", "info"), ("fatal", "error")])
def test_the_log_levels_of_octavius_are_known(theirs: str, ours: str) -> None:
    """The executor ended with a traceback."""
    Path("executor_config.json").write_text(json.dumps(OCTAVIUS | {"log_level": theirs}))
    assert build_executor_options({}).log_level == ours


def test_an_executor_of_octavius_in_a_pod_uses_its_cluster() -> None:
    """Without kube_config, which it does not need there, it rejected runs of images."""
    Path("executor_config.json").write_text('{"cp_host": "a:1", "default_namespace": "jobs"}')
    options = build_executor_options({})
    assert (options.runtime, options.cluster.namespace) == ("kubernetes", "jobs")
    assert build_executor_options({"runtime": "process"}).runtime == "process"


def test_requests_need_time() -> None:
    """With --timeout 0, the executor waited for its server forever."""
    with pytest.raises(Invalid, match="--timeout must be more than 0"):
        build_executor_options({"timeout_s": 0.0})


@pytest.mark.parametrize(
    "text",
    [
        "{",
        "[]",
        '{"conn_time_out": "x"}',
        '{"log_level": "loud"}',
        '{"job_pod_annotations": "x"}',
        '{"job_pod_annotations": "[]"}',
    ],
)
def test_a_wrong_file_is_rejected(text: str) -> None:
    Path("mine.json").write_text(text)
    with pytest.raises(Invalid, match=r"mine\.json"):
        build_executor_options({"config": Path("mine.json")})


def test_an_executor_imports_neither_the_server_nor_the_parser() -> None:
    program = (
        "import sys; from decube.cli.main import run;"
        "run(['executor', 'start', '--user', 'nobody', '--data-dir', '/dev/null/x']);"
        "print('\\n', *sys.modules)"
    )
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=True, timeout=60
    )
    modules = done.stdout.rpartition("\n ")[2].split()
    assert "decube.jobs.executor.runtimes.supervised" in modules
    server = ("access", "daemon", "objects", "serving", "store", "_native")
    assert not [name for name in modules if name.startswith(tuple(f"decube.{x}" for x in server))]
    assert not {"cyclopts", "litestar", "grpc", "rich", "typing_extensions"} & set(modules)


def test_the_supervisor_imports_next_to_nothing() -> None:
    program = "import sys; import decube.jobs.executor.supervisor.main; print(*sys.modules)"
    root = Path(__file__).parents[4] / "src"
    done = subprocess.run(
        [sys.executable, "-ISc", f"import sys; sys.path.insert(0, {str(root)!r}); {program}"],
        capture_output=True,
        text=True,
        check=True,
        timeout=60,
    )
    own = {name for name in done.stdout.split() if name.startswith("decube.")}
    executor = "decube.jobs.executor"
    parents = {"decube.kit", "decube.jobs", "decube.kit.boot_clock", executor}
    assert {name for name in own if not name.startswith(f"{executor}.supervisor")} == parents
    assert not {"asyncio", "dataclasses", "msgspec", "shutil"} & {*done.stdout.split()}


def test_a_machine_without_a_server_names_the_option(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The hint was to log in, which selects no server for an executor."""
    monkeypatch.delenv("DECUBE_NODE_DATA_DIR", raising=False)
    monkeypatch.setattr(server_selection, "_INSTALLATION_RECORD", tmp_path)
    for name in ("_INSTALLED_SETTINGS", "_SYSTEM_DATA"):
        monkeypatch.setattr(server_selection, name, tmp_path / "absent")
    with pytest.raises(Unavailable, match="not one of its servers") as rejected:
        build_executor_options({"token": "secret"})
    assert "--server" in str(rejected.value.details["hint"])
