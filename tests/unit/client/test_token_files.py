"""Token files work as editors and shells save them."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.client.local_token import FILE_NAME, read_token
from decube.client.rest import RestClient
from decube.client.tokens import with_token

if TYPE_CHECKING:
    from pathlib import Path

TOKEN = "t" * 43


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_token_file_may_have_any_form_of_text(tmp_path: Path, encoding: str) -> None:
    """A file from PowerShell was rejected as not being text, or as having no token."""
    file = tmp_path / FILE_NAME
    file.write_bytes(f"{TOKEN} \r\n".encode(encoding))
    assert with_token(RestClient("127.0.0.1:1", 1), file).token == TOKEN
    assert read_token(file) == TOKEN
