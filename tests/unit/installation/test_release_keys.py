"""Release keys come from options and files, and are added to the machine's file."""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING

import pytest

from decube.installation.release_keys import read_key_options, read_release_keys, release_key_steps
from decube.installation.steps import run_steps
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from pathlib import Path

FIRST, SECOND = (base64.b64encode(b"Ed" + bytes([n] * 40)).decode() for n in (0x11, 0x22))


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_an_option_is_a_key_or_a_file_of_keys(tmp_path: Path, encoding: str) -> None:
    text = f"untrusted comment: a key\n{FIRST} \n\n# the next\n{SECOND}"
    (file := tmp_path / "keys").write_text(text, encoding, newline="\r\n")
    for values in ([str(file)], [text], [FIRST, SECOND, FIRST]):
        assert [key.id for key in read_key_options(values)] == ["11" * 8, "22" * 8]


@pytest.mark.parametrize(
    ("value", "message"),
    [
        (FIRST[:-4], "--release-key is not a public key"),
        (f"{FIRST}\nü", "line 2 of --release-key is not a public key"),
        ("missing.pub", "cannot read the release keys in missing.pub"),
        ("/dev/null", "has no key"),
        ("/dev/zero", "larger than 64 KiB"),
    ],
)
def test_other_values_are_rejected(value: str, message: str) -> None:
    with pytest.raises(Invalid, match=message):
        read_key_options([value])


def test_keys_are_added_once_and_comments_stay(tmp_path: Path) -> None:
    file = tmp_path / "release-keys"

    def add(*values: str) -> list[str]:
        steps = release_key_steps(file, read_key_options(values))
        return [step.result for step in run_steps(steps, print, dry_run=False)]

    assert (add(), read_release_keys(file)) == ([], ())
    assert (add(FIRST), add(FIRST)) == (["done"], ["unchanged"])
    file.write_text(f"# ours\n{FIRST}")
    assert add(SECOND, FIRST) == ["done"]
    assert file.read_text() == f"# ours\n{FIRST}\n# {'22' * 8}\n{SECOND}\n"


def test_a_broken_link_is_not_an_absent_file(tmp_path: Path) -> None:
    (file := tmp_path / "release-keys").symlink_to("unmounted")
    with pytest.raises(Invalid, match="cannot read"):
        read_release_keys(file)
