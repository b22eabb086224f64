"""With release keys, an upgrade runs only what minisign has signed."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.installation.downloads import FAULTS, RELEASE_ID, Download
from tests.support.installation.signing import Signer

from decube.installation.layout import Installation, Layout
from decube.installation.release_keys import read_key_options, read_release_keys
from decube.installation.releases import select_release
from decube.installation.upgrade.preparation import UpgradeOptions, begin_upgrade
from decube.installation.upgrade.verification import open_verified
from decube.kit.errors import Damaged, Exhausted, Invalid

if TYPE_CHECKING:
    from pathlib import Path

MESSAGES = {
    "no checksums": r"only signed releases, and there is no \S+/SHA256SUMS$",
    "no signature": r"there is no \S+/SHA256SUMS.minisig",
    "empty signature": "is not a signature of minisign",
    "error page": "is not a signature of minisign",
    "huge signature": "is larger than 1 MiB",
    "other key": "but this machine accepts only",
    "other archive": "does not have the checksum",
}


@pytest.fixture
def download(tmp_path: Path) -> Download:
    return Download(tmp_path)


@pytest.fixture
def layout(tmp_path: Path, download: Download) -> Layout:
    """Return a machine with the key. It runs the release already, so no service is needed."""
    layout = Layout(tmp_path / "machine")
    layout.write_installation(Installation(name="m", host="127.0.0.1", roles=("executor",)))
    select_release(layout, download.write_release(layout.releases / RELEASE_ID))
    layout.release_keys.write_text(download.signer.file.read_text())
    return layout


def upgrade(layout: Layout, file: Path, *keys: str, dry_run: bool = False) -> str:
    """Return what a forced upgrade announces."""
    lines: list[str] = []
    given = read_key_options(keys)
    options = UpgradeOptions(
        file=file, timeout_s=1, force=True, dry_run=dry_run, release_keys=given
    )
    assert begin_upgrade(layout, options, lines.append).outcome == "succeeded"
    return "\n".join(lines)


@pytest.mark.parametrize("options", [(), ("-l",), ("-t", "für alle\t ")], ids=str)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_each_kind_of_signature_is_accepted(
    layout: Layout, download: Download, options: tuple[str, ...], encoding: str
) -> None:
    download.signer.sign(download.directory, *options)
    download.signature.write_text(download.signature.read_text(), encoding, newline="\r\n")
    assert f"signed by the key {download.signer.id}" in upgrade(layout, download.archive)
    assert download.last_run()


@pytest.mark.parametrize("fault", FAULTS)
def test_a_fault_runs_and_changes_nothing(layout: Layout, download: Download, fault: str) -> None:
    FAULTS[fault](download)
    before = layout.release_keys.read_text()
    with pytest.raises((Invalid, Damaged), match=MESSAGES.get(fault, "not a valid signature")):
        upgrade(layout, download.archive, Signer(download.scratch, "next").key)
    assert download.last_run() is None
    assert [path.name for path in layout.releases.iterdir()] == [RELEASE_ID]
    assert layout.release_keys.read_text() == before


def test_without_keys_a_signature_means_nothing(layout: Layout, download: Download) -> None:
    layout.release_keys.unlink()
    FAULTS["error page"](download)
    assert "the checksum matches" in upgrade(layout, download.archive)
    download.checksums.unlink()
    assert "no SHA256SUMS is beside" in upgrade(layout, download.archive)
    assert upgrade(layout, download.write_release(download.scratch / "unpacked")) == ""


def test_a_new_key_is_kept_beside_the_old_one(layout: Layout, download: Download) -> None:
    old, new = download.signer, Signer(download.scratch, "new")
    new.sign(download.directory)
    upgrade(layout, download.archive, str(new.file), dry_run=True)
    assert [key.id for key in read_release_keys(layout.release_keys)] == [old.id]
    upgrade(layout, download.archive, str(new.file))
    for signer in (new, old):
        signer.sign(download.directory)
        assert f"signed by the key {signer.id}" in upgrade(layout, download.archive)


def test_an_emptied_file_of_keys_stops_upgrades(layout: Layout, download: Download) -> None:
    layout.release_keys.write_text("")
    with pytest.raises(Invalid, match="has no key"):
        upgrade(layout, download.archive)


def test_a_secret_key_is_named_and_not_shown(download: Download) -> None:
    secret = download.signer.secret_file.read_text().splitlines()[1]
    for value in (secret, str(download.signer.secret_file)):
        with pytest.raises(Invalid, match="is a secret key") as raised:
            read_key_options([value])
        assert secret[-40:] not in str(raised.value)


def test_the_verified_content_no_longer_depends_on_the_file(download: Download) -> None:
    keys, signed = read_key_options([download.signer.key]), download.archive.read_bytes()
    with open_verified(download.archive, keys, download.scratch, 1 << 20, print) as content:
        download.archive.write_bytes(b"written in place")
        assert content.read() == signed
    with (
        pytest.raises(Exhausted, match="not enough space"),
        open_verified(download.archive, keys, download.scratch, 10, print),
    ):
        pass


def test_only_directories_of_root_need_no_signature(layout: Layout, download: Download) -> None:
    with pytest.raises(Invalid, match="is a directory"):
        upgrade(layout, download.write_release(download.scratch / "unpacked"))
    (download.write_release(layout.package) / "bin").chmod(0o777)
    with pytest.raises(Invalid, match="not only root can change"):
        upgrade(layout, layout.package)
    assert download.last_run() is None
    for path in layout.root.rglob("*"):
        path.chmod(0o755)
    for directory in (layout.package, layout.releases / RELEASE_ID):
        assert "needs no signature" in upgrade(layout, directory)
