"""`decube manual`: lists, shows and searches the pages that the package contains."""

from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Annotated, Final

from cyclopts import App, Parameter

from decube.cli.manual.display import show_markdown, show_text
from decube.cli.options import Output, Server
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_list, print_object
from decube.client.manual import find_manual_server
from decube.kit.errors import Invalid, NotFound
from decube.kit.text import closest_match
from decube.manual.former_names import current_name
from decube.manual.pages import INDEX, Page, find_pages, site_path
from decube.manual.search import is_searched
from decube.manual.search import search as search_pages

app = App(name="manual", version_flags=[])

_MATCHES_MAX: Final = 20
_WORDS_MAX: Final = 20
Words = Annotated[str, Parameter(help="PAGE, PAGE#SECTION, or words to search for.")]
Search = Annotated[
    bool, Parameter(name=["--search", "-s"], negative=(), help="Search, even for a page's name.")
]
Url = Annotated[bool, Parameter(negative=(), help="Print the address of the server's copy.")]
Open = Annotated[
    bool, Parameter(name="--open", negative=(), help="Open the server's copy in a browser.")
]


@app.default
def manual(
    *page: Words,
    search: Search = False,
    url: Url = False,
    in_browser: Open = False,
    server: Server = Server(),
    output: Output = "table",
) -> None:
    """Read and search the manual.

    Without arguments, it lists the pages. Words that are not the name of a page are
    searched for. A terminal shows a page in $PAGER; a pipe gets its Markdown.

    Only --url and --open need a server, which has the manual as a site at /manual/.

    For example:

        decube manual
        decube manual tls
        decube manual snapshots#etcd-was-emptied-or-restored
        decube manual how do I add a node
        decube manual --open jobs
    """
    pages = find_pages()
    if not pages:
        raise NotFound("this installation lacks the manual", hint="install DeCube from a release")
    words = " ".join(page).split()
    name, anchor = current_name(words[0].lower() if words else INDEX)
    if search or len(words) > 1 or not (anchor or name in pages or url or in_browser):
        if url or in_browser:
            raise Invalid("--url and --open take the name of one page", field="page")
        _print_matches(pages, words, output)
        return
    text = _read(pages, name, anchor)
    if url or in_browser:
        _print_address(f"{_server_address(server)}/{site_path(name, anchor)}", output, in_browser)
    elif not words:
        _print_pages([listed for listed in pages.values() if is_searched(listed)], output)
    elif output == "table":
        show_markdown(text, pages[name])
    elif output == "name":
        print_line(name)
    else:
        print_object({**_describe(pages[name]), "markdown": text}, output)


def name_candidates(prefix: str) -> Iterator[tuple[str, str]]:
    """Yield the names of pages for completion, and after a `#` those of sections."""
    pages = find_pages()
    name, has_anchor, _ = prefix.partition("#")
    if not has_anchor:
        for page in pages.values():
            if page.name.startswith(prefix) and (prefix or is_searched(page)):
                yield page.name, page.title()
    elif name in pages:
        sections = ((f"{name}#{found.anchor}", found.title) for found in pages[name].sections())
        yield from (section for section in sections if section[0].startswith(prefix))


def _read(pages: dict[str, Page], name: str, anchor: str) -> str:
    if name not in pages:
        raise NotFound(f"the manual has no page {name!r}", hint=_suggest_page(pages, name))
    text = pages[name].read_section(anchor) if anchor else pages[name].read()
    if text is None:
        similar = closest_match(anchor, [section.anchor for section in pages[name].sections()])
        hint = f"`decube manual {name}` shows all of it"
        raise NotFound(
            f"the page {name} has no section {anchor!r}",
            hint=f"did you mean `decube manual {name}#{similar}`?" if similar else hint,
        )
    return text


def _suggest_page(pages: dict[str, Page], name: str) -> str:
    similar = closest_match(name, list(pages))
    return f"did you mean `decube manual {similar}`?" if similar else "`decube manual` lists them"


def _describe(page: Page) -> dict[str, str]:
    return {"name": page.name, "part": page.part, "title": page.title()}


def _print_pages(pages: Sequence[Page], output: Output) -> None:
    if output in ("json", "yaml"):
        print_list("pages", [_describe(page) for page in pages], output)
    elif output == "name":
        print_line("\n".join(page.name for page in pages))
    else:
        width = max(len(page.name) for page in pages)
        lines = []
        for part, members in groupby(pages, key=lambda page: page.part):
            lines += [f"{part.capitalize()}:"]
            lines += [*(f"  {page.name:<{width}}  {page.title()}" for page in members), ""]
        lines.append("`decube manual PAGE` shows a page, and `decube manual WORDS` searches.\n")
        show_text("\n".join(lines))


def _print_matches(pages: dict[str, Page], words: Sequence[str], output: Output) -> None:
    if not 0 < len(words) <= _WORDS_MAX:
        raise Invalid(f"a search needs 1 to {_WORDS_MAX} words", field="page")
    matches = search_pages(pages, words)
    if not matches:
        raise NotFound(
            f"no page of the manual contains {' '.join(words)!r}",
            hint="try other words" if len(words) > 1 else _suggest_page(pages, words[0].lower()),
        )
    if output in ("json", "yaml"):
        print_list("matches", [match._asdict() for match in matches], output)
    elif output == "name":
        print_line("\n".join(match.name for match in matches))
    else:
        shown = matches[:_MATCHES_MAX]
        width = max(len(match.name) for match in shown)
        lines = [f"{match.name:<{width}}  {match.title}" for match in shown]
        if more := len(matches) - len(shown):
            lines.append(f"and {more} more: list all with -o name")
        lines += ["", f"To read the first: decube manual {shown[0].name}\n"]
        show_text("\n".join(lines))


def _server_address(server: Server) -> str:
    address = find_manual_server(server.client())
    if address is None:
        raise NotFound(
            "the server does not serve the manual",
            hint="without --url and --open, the page is shown here",
        )
    return address


def _print_address(address: str, output: Output, in_browser: bool) -> None:  # noqa: FBT001
    import webbrowser

    if output in ("json", "yaml"):
        print_object({"url": address}, output)
    else:
        print_line(address)
    if in_browser and not webbrowser.open(address):
        report("warning: no browser was found", "open the address yourself, or set BROWSER")
