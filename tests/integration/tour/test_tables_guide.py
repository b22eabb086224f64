"""The examples of the guide to tables run in order, print what it says, and pass a type check."""

from __future__ import annotations

import ast
import re
import subprocess
import sys
from inspect import isawaitable
from pathlib import Path
from textwrap import indent
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import pytest
    from tests.support.node import NodeProcess

ROOT = Path(__file__).resolve().parents[3]
EXAMPLES = re.findall(
    r"^```python\n(.*?)^```$",
    (ROOT / "docs/guides/tables.md").read_text(),
    re.MULTILINE | re.DOTALL,
)


async def test_the_examples_print_what_the_guide_shows(
    node: NodeProcess,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    node.ensure_started()
    monkeypatch.chdir(tmp_path)
    names: dict[str, Any] = {"__name__": "guide"}
    for example in EXAMPLES:
        text = example.replace("localhost:2379", node.etcd_address)
        flags = ast.PyCF_ALLOW_TOP_LEVEL_AWAIT
        code = compile(text, "tables.md", "exec", flags, dont_inherit=True)
        result = eval(code, names)  # noqa: S307 - the project's own guide
        if isawaitable(result):
            await result
    printed = capsys.readouterr().out.splitlines()
    shown = re.findall(r"^print\(.*\) +# (.*)$", "".join(EXAMPLES), re.MULTILINE)
    assert len(shown) > 3, "the results in the comments were not found"
    assert [line for line in printed if line in shown] == shown


def test_the_examples_can_be_pasted_into_a_terminal() -> None:
    """A blank line ended the class with the migration, which then lost the old values."""
    assert not [example for example in EXAMPLES if re.search(r"\n\n +\S", example)]


def test_the_examples_pass_a_strict_type_check(tmp_path: Path) -> None:
    guide = tmp_path / "guide.py"
    guide.write_text("async def guide() -> None:\n" + indent("\n".join(EXAMPLES), "    "))
    # The guide also shows how a class changes.
    options = ["--strict", "--disable-error-code=no-redef", "--follow-imports=silent"]
    command = [sys.executable, "-m", "mypy", *options]
    checked = subprocess.run(
        [*command, f"--cache-dir={ROOT / '.mypy_cache'}", "--config-file=", str(guide)],
        cwd=tmp_path,
        env={"MYPYPATH": str(ROOT / "src")},
        capture_output=True,
        text=True,
        check=False,
    )
    assert checked.returncode == 0, checked.stdout + checked.stderr
