"""The storage library of Kubernetes' API servers passes its tests on DeCube.

One package starts an etcd for each test. In a copy of the library, it is replaced by
tools/peers/kubestorage, which starts a node. Nothing else is changed.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.node import DECUBE
from tests.support.peers import PEERS
from tests.support.store.postgres import PostgresPair, quick_postgres
from tests.support.tools import ROOT, require

if TYPE_CHECKING:
    from collections.abc import Iterator

SOURCE = PEERS.parent / "kubestorage"
FAULT_INTERVAL_S = 10.0
LIBRARY = "k8s.io/apiserver"
SECONDS_MAX = 3_000


@pytest.fixture(scope="module")
def module() -> Path:
    """Create a Go module in which the library's tests start nodes."""
    require("go")
    directory = PEERS / "kubestorage"
    if directory.exists():
        shutil.rmtree(directory)
    shutil.copytree(SOURCE, directory)
    go(directory, "mod", "download", LIBRARY)
    published = go(directory, "list", "-m", "-f", "{{.Dir}}", LIBRARY).strip()
    library = directory / "apiserver"
    shutil.copytree(published, library, copy_function=shutil.copyfile)
    # Go keeps modules in read-only directories, and copies have the same mode.
    for copied, _, _ in os.walk(library):
        Path(copied).chmod(0o755)
    replaced = library / "pkg/storage/etcd3/testserver/test_server.go"
    shutil.copyfile(SOURCE / "testserver.go", replaced)
    go(directory, "mod", "edit", f"-replace={LIBRARY}=./apiserver")
    return directory


@pytest.fixture(params=["embedded", "postgres", "postgres-with-faults"])
def server(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Path]:
    """Yield the program that the library's tests start."""
    if request.param == "embedded":
        yield DECUBE
    elif request.param == "postgres":
        with quick_postgres() as postgres:
            yield write_port_script(tmp_path, postgres.url)
    else:
        with PostgresPair() as pair, pair.disturbed(FAULT_INTERVAL_S) as faults:
            yield write_port_script(tmp_path, pair.url)
        print(f"{len(faults)} faults of PostgreSQL")  # noqa: T201 - the evidence
        assert len(faults) >= len(pair.faults)


def write_port_script(directory: Path, url: str) -> Path:
    """Return a program that serves only the port, on a new database, without a server's keys."""
    psql = f"{require('postgres').with_name('psql')} '{url}?target_session_attrs=primary'"
    (script := directory / "server").write_text(
        f"#!/bin/sh\nname=decube$$\n"
        f'until {psql} -c "DROP DATABASE IF EXISTS $name" -c "CREATE DATABASE $name"; do\n'
        "  sleep 0.2\ndone\n"
        "interval=${DECUBE_ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL:-600s}\n"
        "case $interval in *ms) interval=${interval%ms}e-3;; *) interval=${interval%s};; esac\n"
        f"cd {ROOT} && TEST_PATIENT=1 exec {sys.executable} -m tests.support.store.front_end_port "
        f"$DECUBE_NODE_LISTEN_ADDRESS {url}$$ $interval\n"
    )
    script.chmod(0o700)
    return script


@pytest.mark.slow
@pytest.mark.timeout(2 * SECONDS_MAX)
@pytest.mark.parametrize("package", ["etcd3"])
def test_the_library_passes_its_own_tests(
    module: Path, server: Path, tmp_path: Path, package: str
) -> None:
    program = module / f"{package}.test"
    go(module, "test", "-c", f"-o={program}", f"{LIBRARY}/pkg/storage/{package}")
    done = subprocess.run(
        [program, "-test.v"],
        cwd=tmp_path,
        env={**os.environ, "KUBESTORAGE_DECUBE": str(server)},
        capture_output=True,
        text=True,
        check=False,
        timeout=SECONDS_MAX,
    )
    passed = done.stdout.count("--- PASS")
    print(f"{package}: {passed} tests of the library passed")  # noqa: T201 - the evidence
    failed = [line for line in done.stdout.splitlines() if "--- FAIL" in line]
    assert not failed, f"{failed}: {done.stdout[-20_000:]}"
    assert done.returncode == 0, done.stderr
    assert passed > 100


def go(directory: Path, *arguments: str) -> str:
    done = subprocess.run(
        ["go", *arguments],
        cwd=directory,
        capture_output=True,
        text=True,
        check=False,
        timeout=SECONDS_MAX,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout
