"""Formats Markdown for a terminal. Importing rich takes time, so only a terminal does."""

from typing import ClassVar, Final

from rich.console import Console, ConsoleOptions, RenderResult
from rich.markdown import Markdown, MarkdownElement, TableElement
from rich.table import Table
from rich.theme import Theme

# Without a background, code suits light and dark terminals.
_THEME: Final = Theme({"markdown.code": "cyan", "markdown.code_block": "none"})


class _FoldedTable(TableElement):
    """A table that wraps long words. rich would cut off the names of settings."""

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        for table in super().__rich_console__(console, options):
            for column in table.columns if isinstance(table, Table) else ():
                column.overflow = "fold"
            yield table


class _Markdown(Markdown):
    elements: ClassVar[dict[str, type[MarkdownElement]]] = {
        **Markdown.elements,
        "table_open": _FoldedTable,
    }


def render(markdown: str, width: int) -> str:
    """Return text with the colours that standard output supports."""
    console = Console(width=width, theme=_THEME)
    with console.capture() as captured:
        console.print(_Markdown(markdown, code_theme="ansi_dark", hyperlinks=False))
    return captured.get()
