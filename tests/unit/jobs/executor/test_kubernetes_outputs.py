"""The sidecar that masks outputs before they become a part of a pod's status."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING

import pytest

from decube.jobs.executor.runtimes.kubernetes_outputs import (
    SCRIPT,
    TOO_LARGE_EXIT_CODE,
    MaskedOutputs,
)
from decube.kit.secret_encodings import secret_encodings

if TYPE_CHECKING:
    from pathlib import Path

SECRETS = ("hunter2*[x]", "pässword \\ $HOME", "1", "first line\nsecond line")
MASKED = MaskedOutputs("/outputs", (text.decode("latin-1") for text in secret_encodings(SECRETS)))


def copy(directory: Path, outputs: str, stop_signal: str = "TERM") -> int:
    """Run the sidecar, which is stopped while it waits, and return its exit code."""
    (directory / "outputs").write_text(outputs)
    (directory / "patterns").write_bytes(MASKED.patterns())
    stop = f"command sleep 0.05; kill -{stop_signal} $$"
    outlast = "while kill -0 $$ 2>/dev/null; do command sleep 0.05; done"
    script = f"sleep() {{ {stop}; {outlast}; }}; {SCRIPT}"
    # A shell cannot trap a signal that was ignored at its start, as in a test in the background.
    command = ["env", "--default-signal", "sh", "-c", script, "sh", "outputs", "patterns", "out"]
    return subprocess.run(command, cwd=directory, check=False, timeout=60).returncode


def test_the_message_has_no_secret_and_the_supervisor_gets_all_back(tmp_path: Path) -> None:
    """Whoever could read the pod saw them."""
    outputs = f"A=plain\nB={SECRETS[0]}{SECRETS[0]} {SECRETS[1]} 1\nC<<END\n{SECRETS[3]}\nEND\n"
    assert copy(tmp_path, outputs) == 0
    message = (tmp_path / "out").read_bytes()
    assert message.startswith(b"A=plain\nB=[masked ")
    assert not any(word in message for word in (b"hunter", b"ssword", b"line"))
    assert MASKED.restore(message) == outputs.encode()


@pytest.mark.parametrize("stop_signal", ["INT", "QUIT", "WINCH"])
def test_the_stop_signal_of_the_image_copies_the_outputs(tmp_path: Path, stop_signal: str) -> None:
    """With the image of PostgreSQL, nginx or Apache, the sidecar was killed, and the run failed."""
    assert copy(tmp_path, "A=plain\n", stop_signal) == 0
    assert (tmp_path / "out").read_text() == "A=plain\n"


def test_outputs_that_are_too_large_are_not_cut(tmp_path: Path) -> None:
    assert copy(tmp_path, f"A={SECRETS[0]}\n" * 400) == TOO_LARGE_EXIT_CODE
    assert not (tmp_path / "out").exists()
