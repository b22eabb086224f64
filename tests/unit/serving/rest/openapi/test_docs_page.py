from __future__ import annotations

import re
from pathlib import Path

from decube.serving.rest.openapi.docs_page import PAGE_WITHOUT_FILES

MAKEFILE = Path(__file__).parents[5] / "Makefile"


def test_the_page_without_its_files_names_a_command_that_adds_them() -> None:
    """It asked for npm, which the build does not use."""
    commands = re.findall(r"<code>make (\w+)</code>", PAGE_WITHOUT_FILES.decode())
    assert commands
    for command in commands:
        assert f"\n{command}:" in MAKEFILE.read_text()
