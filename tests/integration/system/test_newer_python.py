"""What differs on conda-forge's build of a newer Python, which the container image has."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING

from tests.support.tools import ROOT, require
from tests.unit.kit.crypto.test_trust import check_trust_in_a_bare_chain, write_bare_certificates
from tests.unit.kit.process.test_pidfd import SCRIPT

if TYPE_CHECKING:
    from pathlib import Path


def test_a_process_is_signalled_and_awaited() -> None:
    """The managed etcd did not start on conda-forge's Python, which lacks `os.pidfd_open`."""
    command = [require("newer Python"), "-B", "-c", SCRIPT]
    assert subprocess.check_output(command, cwd=ROOT / "src", text=True).split() == ["-15", "gone"]


def test_any_certificate_of_a_bare_chain_can_be_trusted(tmp_path: Path) -> None:
    """Python 3.13 rejected such CAs."""
    check_trust_in_a_bare_chain(require("newer Python"), tmp_path)


def test_conda_trusts_the_authorities_of_the_machine(tmp_path: Path) -> None:
    """Its OpenSSL reads only a bundle of its own, which lacks the CA of a company."""
    write_bare_certificates(tmp_path, {"server": "intermediate", "intermediate": "intermediate"})
    program = (
        "import sys; from decube.kit.crypto import trust; trust._SYSTEM_BUNDLES = sys.argv[1:]; "
        "print(trust.client_context().get_ca_certs())"
    )
    bundles = (tmp_path / "absent", tmp_path / "intermediate")
    command = [require("newer Python"), "-B", "-c", program, *bundles]
    assert "'intermediate'" in subprocess.check_output(command, cwd=ROOT / "src", env={}, text=True)
