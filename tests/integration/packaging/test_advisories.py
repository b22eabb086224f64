"""The release stops at a known flaw. The real tools read small databases of the test."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tools.dist import advisories, restic
from tools.dist.advisories import Advisory
from tools.dist.go_programs import Project
from tools.dist.layers import ROOT, BuildError

if TYPE_CHECKING:
    from pathlib import Path

TRAEFIK = "github.com/traefik/traefik/v3"
TIME = "2026-01-01T00:00:00Z"
GO_FILES = {
    "go.mod": "module example.com/main\ngo 1.27\nrequire example.com/flawed v1.0.0\n",
    "main.go": 'package main\nimport "example.com/flawed"\nfunc main() { flawed.Called() }\n',
    "vendor/modules.txt": "# example.com/flawed v1.0.0\n## explicit; go 1.27\nexample.com/flawed\n",
    "vendor/example.com/flawed/flawed.go": "package flawed\nfunc Called() {}\nfunc Unused() {}\n",
}
RUSTSEC = """```toml
[advisory]
id = "RUSTSEC-2026-0001"
package = "pyo3"
date = "2026-01-01"
[versions]
patched = ["{patched}"]
```

# A flaw

It is invented.
"""


def write_files(directory: Path, files: dict[str, str]) -> Path:
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)
    return directory


def go_database(directory: Path, *entries: tuple[str, str, str]) -> str:
    """Write an advisory for each module, version with the fix, and function. Return the URL."""
    files: dict[str, object] = {"index/db.json": {"modified": TIME}}
    by_module: dict[str, list[object]] = {}
    for number, (module, fixed, function) in enumerate(entries, 1):
        name = f"GO-2026-000{number}"
        by_module.setdefault(module, []).append({"id": name, "modified": TIME, "fixed": fixed})
        affected = {
            "package": {"name": module, "ecosystem": "Go"},
            "ranges": [{"type": "SEMVER", "events": [{"introduced": "0"}, {"fixed": fixed}]}],
            "ecosystem_specific": {"imports": [{"path": module, "symbols": [function]}]},
        }
        files[f"ID/{name}.json"] = {"id": name, "modified": TIME, "affected": [affected]}
    files["index/modules.json"] = [{"path": path, "vulns": ids} for path, ids in by_module.items()]
    return write_files(directory, {path: json.dumps(doc) for path, doc in files.items()}).as_uri()


def test_only_a_reason_for_the_same_program_accepts_an_advisory() -> None:
    found = [Advisory("helm", "GO-1", "a@v1"), Advisory("etcd", "GO-1", "a@v1")]
    with pytest.raises(BuildError, match=r"no harm:\n  etcd: GO-1 in a@v1$"):
        advisories.reject_unaccepted(found, {"helm": {"GO-1": "unused"}, "etcd": {"GO-1": ""}})


def test_every_image_of_an_add_on_is_checked() -> None:
    """cert-manager was not."""
    modules = advisories.modules_of_images(advisories.pinned_images_of_addons())
    owners = {module.split("/")[1] for module in modules}
    assert owners == {"traefik", "cert-manager", "cloudnative-pg"}
    with pytest.raises(BuildError, match="is unknown"):
        advisories.modules_of_images(["example.com/new:v1.0.0"])


@pytest.mark.slow  # Only a release needs the tool.
@pytest.mark.requires("govulncheck")
def test_go_programs_have_the_flaws_that_they_can_reach(tmp_path: Path) -> None:
    database = go_database(
        tmp_path / "database",
        ("example.com/flawed", "1.0.1", "Called"),
        ("example.com/flawed", "1.0.1", "Unused"),
        ("example.com/flawed", "0.9.0", "Called"),
    )
    project = Project("main", write_files(tmp_path / "main", GO_FILES), {"bin/main": "."})
    assert set(advisories.find_in_go_project(project, database)) == {
        Advisory("main", "GO-2026-0001", "example.com/flawed@v1.0.0")
    }


@pytest.mark.slow  # Only a release needs the tool.
@pytest.mark.requires("govulncheck")
def test_pinned_programs_have_the_flaws_of_their_modules(tmp_path: Path) -> None:
    database = go_database(
        tmp_path,
        (TRAEFIK, "3.6.13", "Serve"),
        ("github.com/restic/restic", "0.99.0", "Backup"),
        ("github.com/containous/mux", "9.0.0", "Route"),  # Traefik's fork replaces the next one.
        ("github.com/gorilla/mux", "9.0.0", "Route"),
    )

    def find(module: str) -> set[str]:
        required = advisories.required_modules(module)
        found = advisories.find_in_pinned_module(module, required, database)
        return {f"{advisory.program} {advisory.id}" for advisory in found}

    assert find(f"{TRAEFIK}@v3.6.12") == {"traefik GO-2026-0001", "traefik GO-2026-0003"}
    assert find(f"{TRAEFIK}@v3.8.3") == {"traefik GO-2026-0003"}
    assert find(restic.CONDA_MODULE) == {"restic GO-2026-0002"}
    assert advisories.find_in_pinned_module(restic.DEBIAN_MODULE, (), database)
    with pytest.raises(BuildError, match="failed"):
        advisories.find_in_pinned_module(restic.CONDA_MODULE, (), (tmp_path / "missing").as_uri())


@pytest.mark.slow  # Only a release needs the tool.
@pytest.mark.requires("cargo-audit")
def test_crates_have_the_flaws_of_their_locked_versions(tmp_path: Path) -> None:
    def find(patched: str) -> list[str]:
        advisory = RUSTSEC.format(patched=patched)
        write_files(tmp_path, {"crates/pyo3/RUSTSEC-2026-0001.md": advisory})
        return [found.id for found in advisories.find_in_crates(ROOT / "Cargo.lock", str(tmp_path))]

    with pytest.raises(BuildError):
        list(advisories.find_in_crates(ROOT / "Cargo.lock", str(tmp_path)))
    assert find(">= 999.0.0") == ["RUSTSEC-2026-0001"]
    assert find(">= 0.0.1") == []
