"""Builds the manual's site with Zensical, and adds the manual to the package.

    python tools/manual.py [--check]

It writes three directories, unless nothing has changed:

* `build/manual/`: the site, for any web server.
* `src/decube/manual/site/`: the same files compressed, and their list, for DeCube's server.
* `src/decube/manual/markdown/`: the pages, for `decube manual`.

Broken links, and pages that the navigation lacks, are reported. With `--check` they are errors.
"""

from __future__ import annotations

import argparse
import base64
import gzip
import hashlib
import json
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from importlib.metadata import version
from pathlib import Path
from typing import TYPE_CHECKING, Final

ROOT: Final = Path(__file__).resolve().parent.parent
# This runs before DeCube is installed.
sys.path[:0] = [str(ROOT), str(ROOT / "src")]

from decube.manual.pages import INDEX, PACKAGED, find_pages  # noqa: E402
from decube.manual.site import MANIFEST, SITE  # noqa: E402
from tools.manual_site.libraries import list_libraries  # noqa: E402
from tools.manual_site.links import find_broken_links  # noqa: E402
from tools.manual_site.navigation import find_unlisted, read_navigation  # noqa: E402
from tools.manual_site.search_index import rank_search  # noqa: E402
from tools.manual_site.sources import Sources, list_files  # noqa: E402

if TYPE_CHECKING:
    from tools.manual_site.navigation import Navigation

OUTPUT: Final = ROOT / "build/manual"
_STAMP: Final = ROOT / "build/manual.stamp"
_STEPS: Final = ROOT / "tools/manual_site"
_INLINE_SCRIPT: Final = re.compile(rb"<script>(.*?)</script>", re.DOTALL)
_UNUSED: Final = ("404.html", "objects.inv", "assets/stylesheets/classic", "assets/images")


def build_site(root: Path, site: Path, release: str) -> list[str]:
    """Build the site of a source tree into a new directory, and return its problems."""
    pages = find_pages(root)
    navigation = read_navigation(pages)
    sources = Sources(root, pages)
    with tempfile.TemporaryDirectory() as temporary:
        work = Path(temporary)
        (work / "pages").mkdir()
        sources.write(work / "pages")
        for name in ("manual.css", "icon.svg"):
            shutil.copyfile(_STEPS / name, work / "pages" / name)
        (work / "zensical.toml").write_text(_settings(navigation, release), encoding="utf-8")
        command = [sys.executable, "-m", "zensical", "build"]
        done = subprocess.run(command, cwd=work, capture_output=True, text=True, check=False)
        if done.returncode:
            raise SystemExit(f"manual: Zensical failed:\n{done.stdout}{done.stderr}")
        shutil.move(work / "site", site)
    for name in _UNUSED:
        _remove(site / name)
    rank_search(site, pages)
    notices = (f"{found.name} {found.version}\n\n{found.notice}" for found in list_libraries())
    (site / "licences.txt").write_text("\n\n\n".join(notices), encoding="utf-8")
    broken = [
        f"{pages[name].path if name in pages else name}: {problem}"
        for name, problem in find_broken_links(site)
    ]
    return [*find_unlisted(pages, navigation), *sources.problems, *broken]


def _settings(navigation: Navigation, release: str) -> str:
    def entry(title: str, value: str) -> str:
        return f"{{ {json.dumps(title)} = {value} }}"

    sections = [entry("Overview", f'"{INDEX}.md"')]
    for heading, titles in navigation.items():
        listed = ", ".join(entry(title, f'"{name}.md"') for name, title in titles.items())
        sections.append(entry(heading, f"[{listed}]"))
    footer = f'DeCube {release} · <a href="licences.txt">Licences of this site</a>'
    added = f"[project]\nnav = [{', '.join(sections)}]\ncopyright = {json.dumps(footer)}\n"
    return (_STEPS / "zensical.toml").read_text(encoding="utf-8").replace("[project]\n", added)


def pack_site(site: Path, target: Path, release: str) -> None:
    """Write a site into a new directory, in the form that `decube.manual.site` reads."""
    etags, scripts = {}, set()
    for file in sorted(path for path in site.rglob("*") if path.is_file()):
        name, content = file.relative_to(site).as_posix(), file.read_bytes()
        (target / name).parent.mkdir(parents=True, exist_ok=True)
        (target / f"{name}.gz").write_bytes(gzip.compress(content, mtime=0))
        etags[name] = hashlib.sha256(content).hexdigest()[:16]
        # Only the theme's scripts may run, and the first page has them all.
        if name == f"{INDEX}.html":
            scripts = {hashlib.sha256(found).digest() for found in _INLINE_SCRIPT.findall(content)}
    hashes = sorted(base64.b64encode(digest).decode() for digest in scripts)
    manifest = {"version": release, "script_hashes": hashes, "etags": etags}
    (target / MANIFEST).write_text(json.dumps(manifest, indent=1))


def copy_pages(root: Path, target: Path) -> None:
    """Copy the Markdown of a source tree into a new directory."""
    for page in find_pages(root).values():
        (target / page.path).parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(root / page.path, target / page.path)


def _fingerprint(release: str) -> str:
    files = [page.root / page.path for page in find_pages(ROOT).values()]
    files += [ROOT / name for name in list_files(ROOT)]
    files += [Path(__file__), *sorted(_STEPS.glob("*.*")), *sorted(SITE.parent.glob("*.py"))]
    digest = hashlib.sha256(f"{release} {version('zensical')}".encode())
    for file in files:
        digest.update(bytes(file) + file.read_bytes())
    return digest.hexdigest()


def _remove(path: Path) -> None:
    if path.is_dir():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def ensure_manual() -> list[str]:
    """Write the three directories unless they are current, and return the site's problems."""
    release = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]["version"]
    fingerprint = _fingerprint(release)
    if all(path.exists() for path in (_STAMP, OUTPUT, SITE, PACKAGED)):
        built, *problems = _STAMP.read_text("utf-8").split("\n")
        if built == fingerprint:
            return problems
    OUTPUT.parent.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=OUTPUT.parent) as temporary:
        work = Path(temporary)
        problems = build_site(ROOT, work / OUTPUT.name, release)
        pack_site(work / OUTPUT.name, work / SITE.name, release)
        copy_pages(ROOT, work / PACKAGED.name)
        _STAMP.unlink(missing_ok=True)
        for target in (OUTPUT, SITE, PACKAGED):
            _remove(target)
            shutil.move(work / target.name, target)
    _STAMP.write_text("\n".join((fingerprint, *problems)), "utf-8")
    print(f"manual: built {OUTPUT.relative_to(ROOT)}", file=sys.stderr)
    return problems


def main() -> int:
    """Build the manual, and print its problems."""
    parser = argparse.ArgumentParser(description="Build the manual.")
    parser.add_argument("--check", action="store_true", help="fail if the site has a problem")
    is_strict = parser.parse_args().check
    problems = ensure_manual()
    for problem in problems:
        print(f"manual: {problem}", file=sys.stderr)
    return int(is_strict and bool(problems))


if __name__ == "__main__":
    sys.exit(main())
