"""A progress bar on a terminal leaves a command's output where the user has sent it."""

from __future__ import annotations

import os
from contextlib import redirect_stderr, redirect_stdout
from io import StringIO

from decube.cli.terminal.output import print_line
from decube.cli.terminal.progress import progress_bar


def test_lines_reach_a_redirected_output_while_a_bar_is_drawn() -> None:
    """`decube drain NODE > FILE` printed the evicted pods on the terminal instead."""
    screen, terminal = os.openpty()
    with (
        os.fdopen(screen, "rb"),
        os.fdopen(terminal, "w", encoding="utf-8") as errors,
        redirect_stderr(errors),
        redirect_stdout(StringIO()) as output,
        progress_bar("drain", in_bytes=False),
    ):
        print_line("pod shop/web evicted")
    assert output.getvalue() == "pod shop/web evicted\n"
