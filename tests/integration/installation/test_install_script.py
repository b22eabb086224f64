"""`deploy/install.sh` against a server on loopback, on machines with only some programs."""

from __future__ import annotations

import os
import platform
import shutil
import signal
import subprocess
import threading
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.installation.downloads import FAULTS, Download
from tests.support.installation.signing import Signer, write_checksums
from tests.support.network.http_server import responding, send
from tests.support.tools import ROOT, require

if TYPE_CHECKING:
    from collections.abc import Iterator
    from http.server import BaseHTTPRequestHandler

pytestmark = pytest.mark.requires("root")

SCRIPT = ROOT / "deploy/install.sh"
BASE = "cat cp find grep gzip head id mkdir mktemp rm sed sha256sum tail tar tr uname"
MESSAGES = {
    "no checksums": "404",
    "no signature": "the release must be signed",
    "huge signature": "cannot get",
    "other archive": "does not have the checksum",
}


class Installer:
    """Runs the script on a `PATH` of its own, and serves the release at `url`."""

    def __init__(self, scratch: Path, stack: ExitStack) -> None:
        self.download = Download(scratch)
        self.programs, self.temporary = scratch / "programs", scratch / "temporary files"
        self.programs.mkdir()
        self.temporary.mkdir()
        for name in BASE.split():
            (self.programs / name).symlink_to(shutil.which(name) or name)
        self.environment = {"PATH": str(self.programs), "TMPDIR": str(self.temporary)}
        self.may_send_archive = threading.Event()
        self.may_send_archive.set()
        self.url = f"http://{stack.enter_context(responding(self._respond))}/latest"

    def add(self, *programs: str) -> None:
        for name in programs:
            (self.programs / name).symlink_to(require(name))

    def run(self, *arguments: str, **options: Any) -> subprocess.CompletedProcess[str]:  # noqa: ANN401
        """Pipe the script into a shell, and check that it leaves nothing behind."""
        defaults = {"input": SCRIPT.read_text(), "env": self.environment, "executable": "/bin/sh"}
        command = ["sh", "-s", "--", *arguments]
        done = subprocess.run(
            command, capture_output=True, text=True, check=False, **defaults | options
        )
        assert not any(self.temporary.iterdir())
        return done

    def _respond(self, request: BaseHTTPRequestHandler) -> None:
        directory, _, name = request.path.rpartition("/")
        file = self.download.directory / name
        if directory == "/latest":
            send(request, b"", 302, {"Location": f"/files/{name}"})
        elif directory == "/files" and file.exists():
            if file == self.download.archive:
                self.may_send_archive.wait(60)
            try:
                send(request, file.read_bytes())
            except ConnectionError:
                request.close_connection = True
        else:
            send(request, b"not found", 404)


@pytest.fixture
def installer(tmp_path: Path) -> Iterator[Installer]:
    with ExitStack() as stack:
        yield Installer(tmp_path, stack)


def test_shellcheck_finds_nothing() -> None:
    done = subprocess.run([require("shellcheck"), SCRIPT], capture_output=True, check=False)
    assert done.returncode == 0, done.stdout.decode()


@pytest.mark.parametrize("options", [(), ("-l", "-t", r"für \n alle %s ")], ids=["hash", "legacy"])
@pytest.mark.parametrize(
    ("shell", "programs"),
    # BusyBox prefers its own programs, such as wget.
    [("/bin/sh", "wget openssl"), ("/bin/bash", "curl minisign"), ("/bin/busybox", "openssl")],
)
def test_a_signed_release_runs_with_the_arguments_and_keys(
    installer: Installer, shell: str, programs: str, options: tuple[str, ...]
) -> None:
    require("busybox")
    installer.add(*programs.split())
    download, other = installer.download, Signer(installer.download.scratch, "other")
    download.signer.sign(download.directory, *options)
    download.signer.file.write_text(download.signer.file.read_text(), "utf-16", newline="\r\n")
    keys = ("--key", other.key, f"--key={download.signer.file}")
    arguments = ["join", "10.0.0.1", "--name", "a b * $HOME"]
    done = installer.run(f"{installer.url}/", *keys, *arguments, executable=shell)
    assert done.returncode == 0, done.stderr
    kept = ["--release-key", other.key, "--release-key", download.signer.key]
    assert download.last_run() == [platform.machine(), *arguments, *kept]


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("programs", ["curl openssl", "wget minisign"])
def test_a_fault_runs_nothing(installer: Installer, programs: str, fault: str) -> None:
    installer.add(*programs.split())
    FAULTS[fault](installer.download)
    done = installer.run(installer.url, "--key", installer.download.signer.key)
    assert (done.returncode, installer.download.last_run()) == (1, None)
    assert MESSAGES.get(fault, "not a valid signature") in done.stderr


def test_a_key_among_the_arguments_of_the_command_counts(installer: Installer) -> None:
    installer.add("curl", "openssl")
    FAULTS["other key"](installer.download)
    done = installer.run(installer.url, "install", "--release-key", installer.download.signer.key)
    assert "not a valid signature" in done.stderr


def test_without_a_key_it_warns_and_installs_from_a_directory(installer: Installer) -> None:
    environment = installer.environment | {"EXIT_CODE": "5"}
    done = installer.run(str(installer.download.directory), env=environment)
    assert (done.returncode, installer.download.last_run()) == (5, [platform.machine(), "install"])
    assert "only the checksum is verified" in done.stderr


def test_an_upgrade_gets_the_archive_and_the_keys(installer: Installer) -> None:
    installer.add("curl", "openssl")
    download = installer.download
    done = installer.run(installer.url, "--key", download.signer.key, "upgrade", "--dry-run")
    assert done.returncode == 0, done.stderr
    _, command, file, *options = download.last_run() or ()
    assert (command, Path(file).name) == ("upgrade", download.archive.name)
    assert options == ["--dry-run", "--release-key", download.signer.key]


def test_the_archive_is_that_of_the_machine(installer: Installer) -> None:
    installer.add("curl")
    (uname := installer.programs / "uname").unlink()
    uname.write_text('#!/bin/sh\n[ "$1" = -s ] && echo Linux || echo "$MACHINE"')
    uname.chmod(0o755)

    def run_on(machine: str) -> str:
        return installer.run(installer.url, env=installer.environment | {"MACHINE": machine}).stderr

    assert "no release for riscv64" in run_on("riscv64")
    run_on("arm64")
    assert installer.download.last_run() == ["aarch64", "install"]
    write_checksums(archive := installer.download.pack("x86_64"))
    assert "lists no archive for aarch64" in run_on("aarch64")
    write_checksums(archive, Path(shutil.copy(archive, archive.parent / "decube-1-x86_64.tar.gz")))
    assert "several archives" in run_on("x86_64")


@pytest.mark.parametrize(
    ("arguments", "exit_code", "message"),
    [
        ((), 2, "the address of a release is missing"),
        (("ftp://127.0.0.1",), 2, "neither an HTTP or HTTPS URL"),
        (("URL", "remove"), 2, "must be install, join or upgrade"),
        (("URL", "--token=hidden"), 2, "--token is not an option"),
        (("URL", "--key"), 2, "needs a value"),
        (("URL", "--key", ""), 2, "is not a public key"),
        (("URL", "--key", "RWhidden"), 2, "is not a public key"),
        (("URL", "--key", "missing.pub"), 2, "no key file missing.pub"),
        (("URL", "install", "--key", "KEY"), 2, "--key belongs before install"),
        (("URL", "--key", "KEY"), 1, "install minisign, or OpenSSL 3"),
        (("WRONG",), 1, "404"),
    ],
    ids=str,
)
def test_mistakes_are_explained(
    installer: Installer, arguments: tuple[str, ...], exit_code: int, message: str
) -> None:
    installer.add("curl")
    wrong = installer.url.replace("//", "//user:hidden@") + "/wrong"
    values = {"URL": installer.url, "WRONG": wrong, "KEY": installer.download.signer.key}
    done = installer.run(*(values.get(argument, argument) for argument in arguments))
    assert (done.returncode, installer.download.last_run()) == (exit_code, None)
    assert message in done.stderr
    assert "hidden" not in done.stderr


def test_it_names_what_the_machine_lacks(installer: Installer) -> None:
    assert "neither curl nor wget" in installer.run(installer.url).stderr
    as_nobody = installer.run(installer.url, user="nobody", env={"PATH": "/usr/bin:/bin"})
    assert "repeat it with sudo" in as_nobody.stderr


def test_a_truncated_script_runs_nothing(installer: Installer) -> None:
    text = SCRIPT.read_text().rstrip()
    for length in (*range(0, len(text), 97), *range(len(text) - 40, len(text))):
        installer.run(str(installer.download.directory), input=text[:length])
        assert installer.download.last_run() is None


def test_an_interrupted_download_is_removed(installer: Installer) -> None:
    installer.add("curl")
    installer.may_send_archive.clear()
    command, pipe = ["/bin/sh", str(SCRIPT), installer.url], subprocess.PIPE
    with subprocess.Popen(
        command, env=installer.environment, stderr=pipe, text=True, start_new_session=True
    ) as process:
        assert process.stderr
        assert any(line.startswith("downloading") for line in process.stderr)
        os.killpg(process.pid, signal.SIGTERM)
        installer.may_send_archive.set()
        process.communicate()
    assert (process.returncode, list(installer.temporary.iterdir())) == (143, [])
