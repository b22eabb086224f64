"""Shows Markdown: formatted and in a pager on a terminal, and otherwise as it is."""

import os
import posixpath
import re
import shlex
import shutil
import sys
from contextlib import suppress
from pathlib import PurePosixPath
from typing import Final

from decube.manual.pages import LINK, Page, name_of, split_code

_WIDTH_MAX: Final = 120


def show_markdown(text: str, page: Page) -> None:
    """Show Markdown of a page. On a terminal, its links become commands."""
    if not sys.stdout.isatty():
        show_text(text)
        return
    from decube.cli.manual.rendering import render

    width = min(shutil.get_terminal_size().columns, _WIDTH_MAX)
    show_text(render(links_as_commands(text, page), width))


def links_as_commands(text: str, page: Page) -> str:
    """Replace the links to other pages by the commands that show them."""

    def replace(link: re.Match[str]) -> str:
        target, _, anchor = link["to"].partition("#")
        if ":" in target:
            return link[0]
        if link["image"] or not target:
            return f"(picture: {link['text']})" if link["image"] else link["text"]
        path = PurePosixPath(posixpath.normpath(page.path.parent / target))
        if path.suffix != ".md" or not (page.root / path).is_file():
            return link["text"] if path.name in link["text"] else f"{link['text']} (`{path}`)"
        return f"{link['text']} (`decube manual {name_of(path)}{anchor and '#'}{anchor}`)"

    return "".join(run if is_code else LINK.sub(replace, run) for run, is_code in split_code(text))


def show_text(text: str) -> None:
    """Print text, with a pager if it is longer than the terminal."""
    encoding = sys.stdout.encoding or "utf-8"
    encoded = text.encode(encoding, "replace")
    is_long = sys.stdout.isatty() and text.count("\n") >= shutil.get_terminal_size().lines
    if not (is_long and _page(encoded)):
        sys.stdout.write(encoded.decode(encoding))
        sys.stdout.flush()


def _page(content: bytes) -> bool:
    """Show content in the user's pager. Return False if there is none."""
    import subprocess

    try:
        command = shlex.split(os.environ.get("PAGER", "less"))
        if not command:
            return False
        pager = subprocess.Popen(command, stdin=subprocess.PIPE, env={"LESS": "FRX", **os.environ})  # noqa: S603
    except OSError, ValueError:
        return False
    with suppress(KeyboardInterrupt):
        pager.communicate(content)
    # Ctrl-C is a key of the pager, which owns the terminal until it ends.
    while pager.returncode is None:
        with suppress(KeyboardInterrupt):
            pager.wait()
    return True
