"""What the build of the site makes of the pages, and what it rejects."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tools.manual_site.links import find_broken_links
from tools.manual_site.navigation import find_unlisted, read_navigation
from tools.manual_site.sources import Sources, indent_lists

from decube.manual.pages import find_pages

if TYPE_CHECKING:
    from pathlib import Path

INDEX = """# The manual

## Start

| page | about |
|---|---|
| [Jobs](start/jobs.md) | with [files](start/job-files.md), and [TLS](operate/tls.md) |

## Operate

| [certificates](operate/tls.md) | |
"""


def write(root: Path, files: dict[str, str]) -> Path:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return root


def test_the_first_page_is_the_navigation_and_must_list_every_page(tmp_path: Path) -> None:
    names = ("start/jobs", "start/job-files", "operate/tls", "operate/new", "internals/design/1-a")
    files = {f"docs/{name}.md": "# Title\n" for name in names} | {"docs/README.md": INDEX}
    pages = find_pages(write(tmp_path, files))
    navigation = read_navigation(pages)
    assert navigation["Start"] == {"jobs": "Jobs", "job-files": "Title"}
    assert navigation["Operate"] == {"tls": "Certificates"}
    (problem,) = find_unlisted(pages, navigation)
    assert problem.startswith("docs/operate/new.md: ")


def test_links_that_leave_the_manual_lead_to_pages_or_become_paths(tmp_path: Path) -> None:
    links = {
        "[a](../../CHANGELOG.md#old)": "[a](changelog.md#old)",
        "[b](../../deploy/a.yaml)": "[b](deploy-a-yaml.md)",
        "[c](../../deploy)": "[c](files.md#deploy)",
        "[d](../../src/a.py)": "d (`src/a.py` in the source)",
        "[e](gone.md)": "e (`docs/start/gone.md` in the source)",
        "`[f](code.md)`": "`[f](code.md)`",
        "| `a\\|b` |": "| `a|b` |",
    }
    files = dict.fromkeys(("CHANGELOG.md", "deploy/a.yaml", "src/a.py"), "a: 1")
    root = write(tmp_path / "source", files | {"docs/start/jobs.md": "\n".join(links)})
    sources = Sources(root, find_pages(root))
    sources.write(tmp_path)
    assert (tmp_path / "jobs.md").read_text().splitlines() == list(links.values())
    assert "yaml\na: 1\n" in (tmp_path / "deploy-a-yaml.md").read_text()
    assert sources.problems == ["docs/start/jobs.md: gone.md does not exist"]


def test_blocks_of_list_items_are_indented_by_four() -> None:
    written = "Steps:\n1. One\n   ```sh\n   a\n     b\n   ```\n2. Two\n   - three\n"
    rewritten = "Steps:\n\n1. One\n\n    ```sh\n    a\n      b\n    ```\n\n2. Two\n    - three\n"
    assert indent_lists(written) == rewritten


def test_broken_links_and_outside_resources_are_found(tmp_path: Path) -> None:
    good = '<a href="b.html#x"></a><a href="https://example.com"></a><a href="#top" id="top"></a>'
    bad = '<a href="b.html#y"></a><a href="c.html"></a><img alt="" src="//example.com/a.png">'
    write(tmp_path, {"a.html": good + bad, "b.html": '<h2 id="x"></h2>'})
    assert [problem for _, problem in find_broken_links(tmp_path)] == [
        "b has no section #y",
        "c.html is not in the site",
        "//example.com/a.png would be loaded from outside",
    ]
