"""Logs of all libraries have one schema and level, and secrets are masked."""

from __future__ import annotations

import json
import logging
import subprocess
import sys
from typing import TYPE_CHECKING, Any

import pytest
import structlog
from tests.support.waiting import WAIT_S_MAX

from decube.kit import logging as logs
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path


@pytest.fixture(autouse=True)
def restored(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr("decube.kit.log_file.CLOSE_S_MAX", WAIT_S_MAX)  # also the limit of `flush`
    root = logging.getLogger()
    before = (list(root.handlers), root.level, logging.raiseExceptions)
    yield
    for handler in list(root.handlers):
        if handler not in before[0]:
            handler.close()
    root.handlers[:] = before[0]
    root.setLevel(before[1])
    logging.raiseExceptions = before[2]
    structlog.reset_defaults()


@pytest.fixture
def logged(tmp_path: Path) -> Callable[[], list[dict[str, Any]]]:
    path = tmp_path / "decube.log"
    logs.configure(level="info", form="json", output=str(path))

    def events() -> list[dict[str, Any]]:
        logging.getLogger().handlers[0].flush()
        return [json.loads(line) for line in path.read_text().splitlines()]

    return events


def test_python_libraries_and_rust_share_one_schema(
    logged: Callable[[], list[dict[str, Any]]],
) -> None:
    structlog.get_logger("decube.a").info("pod created", pod="web")
    logging.getLogger("library.b").warning("careful: %s", "hot")
    logs.forward_core_log_event(
        0.5, "warn", "decube_engine::log", "segment closed", {"bytes": 7, "level": "x"}
    )
    ours, library, rust = logged()
    assert list(ours) == ["timestamp", "level", "logger", "event", "pod"]
    assert (ours["level"], ours["logger"], ours["event"]) == ("info", "decube.a", "pod created")
    assert ours["timestamp"].endswith("Z")
    assert (library["level"], library["event"]) == ("warning", "careful: hot")
    assert rust == {
        "timestamp": "1970-01-01T00:00:00.500000Z",
        "level": "warning",
        "logger": "decube_engine.log",
        "event": "segment closed",
        "bytes": 7,
        "level_": "x",
    }


def test_an_exception_is_logged_with_its_traceback(
    logged: Callable[[], list[dict[str, Any]]],
) -> None:
    try:
        int("the cause")
    except ValueError:
        structlog.get_logger("decube.a").exception("it broke")
    (event,) = logged()
    assert "ValueError: invalid literal" in event["exception"]


@pytest.mark.parametrize(
    "name", ["password", "client_secret", "token", "api_token", "Authorization"]
)
def test_fields_with_secrets_are_masked(
    logged: Callable[[], list[dict[str, Any]]], name: str
) -> None:
    structlog.get_logger("decube.a").info("signed in", **{name: "hunter2"})
    logs.forward_core_log_event(0, "info", "rust", "signed in", {name: "hunter2"})
    assert [event[name] for event in logged()] == [logs.MASK, logs.MASK]


def test_the_level_applies_to_all_loggers(logged: Callable[[], list[dict[str, Any]]]) -> None:
    structlog.get_logger("decube.a").debug("no")
    logging.getLogger("library").debug("no")
    logging.getLogger("asyncio").info("poll took 1 s")
    logs.forward_core_log_event(0, "debug", "rust", "no", {})
    assert logged() == []


def test_the_console_format_is_readable(tmp_path: Path) -> None:
    path = tmp_path / "log"
    logs.configure(level="info", form="console", output=str(path))
    structlog.get_logger("decube.a").info("pod created", pod="web")
    logging.getLogger().handlers[0].flush()
    (line,) = path.read_text().splitlines()
    assert "pod created" in line
    assert "pod=web" in line


def test_a_traceback_for_people_has_no_local_variables(tmp_path: Path) -> None:
    """If rich was imported, tracebacks contained the values of all variables."""
    path = tmp_path / "log"
    logs.configure(level="info", form="console", output=str(path))

    def connect(password: str) -> None:
        raise ValueError(len(password))

    try:
        connect("hid" + "den")
    except ValueError:
        structlog.get_logger("a").exception("failed")
    logging.shutdown()
    assert "ValueError: 6" in path.read_text()
    assert "hidden" not in path.read_text()


def test_a_process_with_a_rejected_log_file_exits_without_output(tmp_path: Path) -> None:
    program = (
        "import sys\n"
        "from decube.kit import logging\n"
        "try:\n"
        "    logging.configure(level='info', form='json', output=sys.argv[1])\n"
        "except logging.Invalid as error:\n"
        "    kept = error\n"
        "sys.exit(2)\n"
    )
    done = subprocess.run(
        [sys.executable, "-c", program, tmp_path / "absent" / "log"],
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )
    assert (done.returncode, done.stderr) == (2, "")


def test_a_log_file_that_cannot_be_written_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(Invalid, match=r"cannot write the log file .*No such file"):
        logs.configure(level="info", form="json", output=str(tmp_path / "absent" / "log"))
