"""What the executor accepts from `$DECUBE_OUTPUTS` and `$DECUBE_RESULTS`."""

from __future__ import annotations

import base64
import os
from typing import TYPE_CHECKING

import pytest

from decube.jobs.executor.transfers.directory import ExchangeDirectory, ExchangeState
from decube.jobs.executor.transfers.outputs import mask_values, parse_outputs
from decube.jobs.executor.transfers.recent import RecentFiles
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from pathlib import Path


@pytest.fixture
def exchange(tmp_path: Path) -> ExchangeDirectory:
    directory = ExchangeDirectory(tmp_path, None)
    directory.create()
    return directory


def test_values_are_taken_literally_and_the_last_one_counts() -> None:
    content = b'A=1\n\nB= "x" $A<<E=\nA=2\nC<<END\nD=3\n\n END\nEND\nE=\nF<<.\n.'
    assert parse_outputs(content) == {
        "A": "2",
        "B": ' "x" $A<<E=',
        "C": "D=3\n\n END",
        "E": "",
        "F": "",
    }


def test_a_file_from_windows_has_the_same_values() -> None:
    """Each value ended with a carriage return, so no condition on it held."""
    assert parse_outputs(b"\xef\xbb\xbfA=1\r\nB<<E\r\nx\r\ny\r\nE\r\n") == {"A": "1", "B": "x\ny"}
    assert parse_outputs(b"B<<E\nx\r\ny\r\nE\n") == {"B": "x\r\ny\r"}


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"A=1\nhunter2\n", "line 2 of"),
        (b"A B=hunter2", "line 1 of"),
        (b"A=1\nB<<END\nhunter2\n", "begins in line 2"),
        (b"A=\xff", "not UTF-8"),
        (b"A=\0", "zero byte"),
        ("A=1".encode("utf-16"), "is UTF-16"),
        (b"A=1\rB=2\r", "end with CR"),
        (b"A<<E\r\nhunter2\nE\n", "mixes LF and CRLF"),
        (b"A=" + b"x" * (32 << 10), "more than 32768 bytes"),
        (b"".join(b"A%d=\n" % number for number in range(101)), "more than 100 values"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_invalid_outputs_are_named_without_their_content(content: bytes, message: str) -> None:
    with pytest.raises(Invalid, match=message) as raised:
        parse_outputs(content)
    assert "hunter2" not in raised.value.message


def test_secrets_are_masked_in_values() -> None:
    values = {"URL": "db://app:hunter2-xy@host", "KEY": base64.b64encode(b"hunter2-xy!!").decode()}
    masked = mask_values(values, ["hunter2-xy", ""])
    assert masked["URL"] == "db://app:***@host"
    assert masked["KEY"].startswith("***")


@pytest.mark.parametrize("kind", ["link", "link to a directory", "fifo"])
def test_only_regular_files_are_results(
    exchange: ExchangeDirectory, tmp_path: Path, kind: str
) -> None:
    (tmp_path / "private").write_text("of the executor")
    path = exchange.path / "results" / "report"
    if kind == "fifo":
        os.mkfifo(path)
    else:
        path.symlink_to(tmp_path / "private" if kind == "link" else tmp_path)
    assert exchange.list_results() == ["report"]
    with pytest.raises(Invalid, match="not a regular file"):
        exchange.open_result("report")
    with pytest.raises(NotADirectoryError):
        exchange.open_result("report/private")


def test_a_file_of_another_user_is_not_read(exchange: ExchangeDirectory) -> None:
    """It can be a hard link to a file that only the executor may read."""
    of_job = ExchangeDirectory(exchange.path.parent, (os.geteuid() + 1, 0))
    with pytest.raises(Invalid, match="does not belong to the user"):
        of_job.read_outputs()


def test_names_and_the_number_of_results_are_limited(exchange: ExchangeDirectory) -> None:
    results = exchange.path / "results"
    (results / "a\nb").touch()
    with pytest.raises(Invalid, match="not printable"):
        exchange.open_result(*exchange.list_results())
    (results / "a\nb").unlink()
    for number in range(101):
        (results / str(number)).touch()
    with pytest.raises(Invalid, match="more than 100 files"):
        exchange.list_results()


@pytest.mark.parametrize("name", ["../outputs", "/absolute", "a//b", ""])
def test_an_input_stays_in_its_directory(exchange: ExchangeDirectory, name: str) -> None:
    with pytest.raises(Invalid, match="not a relative path"):
        exchange.create_input(name, is_executable=False)


def test_the_outcome_of_an_upload_counts_once_it_is_complete(
    exchange: ExchangeDirectory, tmp_path: Path
) -> None:
    declared, uploaded = (ExchangeState(("A",), (), 0, problem) for problem in (None, ""))
    exchange.write_state(declared)
    exchange.write_state(uploaded)
    assert exchange.read_state() == uploaded
    os.truncate(tmp_path / "uploaded.json", 5)
    assert exchange.read_state() == declared


def test_only_the_latest_small_files_stay_in_memory() -> None:
    recent = RecentFiles()
    for number in range(100):
        recent.add("run", str(number), b"%d" % number)
    assert (recent.get("run", "0"), recent.get("run", "99")) == (None, b"99")
    assert recent.get("another run", "99") is None
