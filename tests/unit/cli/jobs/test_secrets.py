"""The value that `decube jobs secrets set` stores."""

from __future__ import annotations

import pytest

from decube.cli.jobs.secrets import secret_value_of
from decube.kit.errors import Invalid


@pytest.mark.parametrize("is_file", [True, False])
@pytest.mark.parametrize("text", ["-----BEGIN\nabc\n-----END\n", "a\r\nb\r\n", "a\n\n", " é "])
def test_several_lines_are_stored_byte_for_byte(text: str, *, is_file: bool) -> None:
    """An SSH key lost its last line break, without which ssh rejects it."""
    assert secret_value_of(text.encode(), is_file=is_file) == text


def test_a_single_line_loses_its_line_break(capsys: pytest.CaptureFixture[str]) -> None:
    """A job got the token of a file with its line break."""
    assert secret_value_of(b"horse\n", is_file=False) == "horse"
    assert not capsys.readouterr().err
    assert secret_value_of(b"\xef\xbb\xbfhorse\r\n", is_file=True) == "horse"
    warning = capsys.readouterr().err
    assert "--exact" in warning
    assert "horse" not in warning


@pytest.mark.parametrize("is_file", [True, False])
def test_an_exact_value_keeps_its_line_break(*, is_file: bool) -> None:
    assert secret_value_of(b"horse\n", is_file=is_file, is_exact=True) == "horse\n"


@pytest.mark.parametrize("encoding", ["utf-16", "utf-32"])
def test_a_file_of_powershell_is_decoded(encoding: str) -> None:
    assert secret_value_of("hörse".encode(encoding), is_file=True) == "hörse"


def test_a_binary_file_is_rejected_with_a_hint() -> None:
    with pytest.raises(Invalid, match="not UTF-8") as rejected:
        secret_value_of(b"\x30\x82\xff", is_file=True)
    assert "base64" in str(rejected.value.details["hint"])
