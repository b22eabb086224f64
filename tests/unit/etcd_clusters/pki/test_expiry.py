"""The expiry of a certificate is that of the library for certificates."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

import pytest

from decube.etcd_clusters.pki.expiry import expiry_of
from decube.kit.crypto.ca import Validity, create_root_ca

if TYPE_CHECKING:
    from pathlib import Path


@pytest.mark.parametrize("year", [2027, 2049, 2051, 2126])
def test_both_forms_of_times_are_read(tmp_path: Path, year: int) -> None:
    """Since 2050 the year has four digits. A comment that is not ASCII hid the expiry."""
    expiry = datetime(year, 2, 3, 4, 5, 6, tzinfo=UTC)
    start = datetime(2026, 1, 1, tzinfo=UTC)
    issued = create_root_ca("a CA with a long name" * 3, Validity(start, expiry - start))
    (tmp_path / "ca.crt").write_bytes("# Zürich\n".encode() + issued.certificate)
    found = expiry_of(tmp_path / "ca.crt")
    assert found is not None
    assert abs(found - expiry) < timedelta(hours=1)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "no certificate",
        "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----",
        "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----",
    ],
)
def test_other_files_have_no_expiry(tmp_path: Path, text: str) -> None:
    (tmp_path / "file").write_text(text)
    assert expiry_of(tmp_path / "file") is None
    assert expiry_of(tmp_path / "absent") is None
