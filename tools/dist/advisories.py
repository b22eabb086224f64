"""Checks the bundled and pinned programs against the advisories of Go and RustSec.

govulncheck finds the flaws that our Go programs can reach, and those of the modules in restic and
in the images that the add-ons pin. cargo-audit finds those of the crates in `Cargo.lock`.
`make release` stops at each one that `accepted_advisories.toml` lacks, and also if a database
cannot be read.
"""

from __future__ import annotations

import gzip
import json
import os
import re
import subprocess
import sys
import tomllib
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from tools.dist import restic
from tools.dist.go_programs import PROJECTS
from tools.dist.layers import HERE, ROOT, BuildError, run

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping
    from pathlib import Path

    from tools.dist.go_programs import Project

TOOLS: Final = {
    "govulncheck": "go install golang.org/x/vuln/cmd/govulncheck@latest",
    "cargo-audit": "cargo install --locked cargo-audit",
}
ACCEPTED: Final = HERE / "accepted_advisories.toml"
_GO_DATABASE: Final = "https://vuln.go.dev"
_ADDONS: Final = ROOT / "src/decube/kube/addons"
_MODULE_BY_IMAGE: Final = {
    "docker.io/library/traefik": "github.com/traefik/traefik/v3",
    "ghcr.io/cloudnative-pg/cloudnative-pg": "github.com/cloudnative-pg/cloudnative-pg",
    **{
        f"quay.io/jetstack/cert-manager-{part}": "github.com/cert-manager/cert-manager"
        for part in ("cainjector", "controller", "webhook")
    },
}


class Advisory(NamedTuple):
    """A known flaw of a program. `component` is the module or crate, with its version."""

    program: str
    id: str
    component: str


def check_advisories() -> None:
    """Check all programs. Raises `BuildError`.

    `$GOVULNDB` can name the URL of another database of Go, and `$RUSTSEC_DB` a copy of RustSec's.
    """
    go_database = os.environ.get("GOVULNDB", _GO_DATABASE)
    found = {
        *find_in_crates(ROOT / "Cargo.lock", os.environ.get("RUSTSEC_DB", "")),
        # Debian builds it with other versions of its dependencies than `go.mod` names.
        *find_in_pinned_module(restic.DEBIAN_MODULE, (), go_database),
    }
    for module in (*modules_of_images(pinned_images_of_addons()), restic.CONDA_MODULE):
        found |= find_in_pinned_module(module, required_modules(module), go_database)
    for project in PROJECTS:
        print(f"dist: checking the advisories of {project.name}", file=sys.stderr)
        found.update(find_in_go_project(project, go_database))
    reject_unaccepted(found, tomllib.loads(ACCEPTED.read_text()))


def reject_unaccepted(found: Iterable[Advisory], accepted: Mapping[str, Mapping[str, str]]) -> None:
    """Raise `BuildError` unless `accepted` has a reason for each advisory, by program and id."""
    lines = [
        f"{advisory.program}: {advisory.id} in {advisory.component}"
        for advisory in sorted(found)
        if not accepted.get(advisory.program, {}).get(advisory.id)
    ]
    if lines:
        title = f"update these, or say in {ACCEPTED.name} why they do no harm:"
        raise BuildError("\n  ".join([title, *lines]))


def find_in_go_project(project: Project, database: str) -> Iterator[Advisory]:
    """Yield the advisories whose functions the programs of a project can call."""
    arguments = (f"-tags={project.tags}", *project.programs.values())
    for message in _run_govulncheck(database, *arguments, cwd=project.module):
        match message:
            case {"finding": {"osv": name, "trace": [{"function": _} as frame, *_]}}:
                yield Advisory(project.name, name, f"{frame['module']}@{frame.get('version', '')}")


def pinned_images_of_addons() -> list[str]:
    """Return the images that the add-ons run. DeCube is not installed yet, so it cannot say."""
    texts = [file.read_text() for file in _ADDONS.glob("*.yaml")]
    texts += [gzip.decompress(file.read_bytes()).decode() for file in _ADDONS.rglob("*.json.gz")]
    return re.findall(r'\bimage"?: ?"?([\w./-]+:[\w.-]+)', "\n".join(texts))


def modules_of_images(images: Iterable[str]) -> set[str]:
    """Return `MODULE@VERSION` of each image. Raises `BuildError` for an unknown one."""
    modules = set()
    for image in images:
        name, _, version = image.rpartition(":")
        if name not in _MODULE_BY_IMAGE:
            raise BuildError(f"the module of {image} is unknown, so it cannot be checked")
        modules.add(f"{_MODULE_BY_IMAGE[name]}@v{version.removeprefix('v')}")
    return modules


def required_modules(module: str) -> list[str]:
    """Return `MODULE@VERSION` of all that a module is built with, as its `go.mod` says."""
    file = json.loads(run("go", "list", "-m", "-json", module, cwd=ROOT))["GoMod"]
    listed = json.loads(run("go", "mod", "edit", "-json", file, cwd=ROOT))
    forks = {entry["Old"]["Path"]: entry["New"] for entry in listed.get("Replace") or ()}
    used = (forks.get(entry["Path"], entry) for entry in listed.get("Require") or ())
    # One without a version is a directory of the module itself.
    return [f"{entry['Path']}@{entry['Version']}" for entry in used if "Version" in entry]


def find_in_pinned_module(module: str, required: Iterable[str], database: str) -> set[Advisory]:
    """Return the advisories of a program that others build, whether it can reach them or not."""
    program, modules = module.split("/")[2].partition("@")[0], (module, *required)
    by_path = {name.partition("@")[0]: name for name in modules}
    return {
        Advisory(program, message["osv"]["id"], by_path[affected["package"]["name"]])
        for message in _run_govulncheck(database, "-mode=query", *modules, cwd=ROOT)
        for affected in message.get("osv", {}).get("affected", ())
        if affected["package"]["name"] in by_path
    }


def find_in_crates(lock: Path, database: str) -> Iterator[Advisory]:
    """Yield the advisories of a `Cargo.lock`. Without a `database`, RustSec's is fetched."""
    options = ("--db", database, "--no-fetch") if database else ()
    command = ("cargo-audit", "audit", "--json", "--file", str(lock), *options)
    # Its exit code is 1 both after a finding and after a failure.
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    try:
        report = json.loads(done.stdout)
    except ValueError:
        raise BuildError(f"cargo-audit failed:\n{done.stderr.strip()}") from None
    if not report["database"]["advisory-count"]:
        raise BuildError("the database of RustSec has no advisories")
    for finding in report["vulnerabilities"]["list"]:
        crate = finding["package"]
        yield Advisory("decube", finding["advisory"]["id"], f"{crate['name']}@{crate['version']}")


def _run_govulncheck(database: str, *arguments: str, cwd: Path) -> Iterator[dict[str, Any]]:
    """Yield the documents that it prints, one after the other."""
    rest = run("govulncheck", "-format=json", f"-db={database}", *arguments, cwd=cwd)
    while rest := rest.lstrip():
        message, end = json.JSONDecoder().raw_decode(rest)
        rest = rest[end:]
        yield message
