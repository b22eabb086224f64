"""Reads a certificate's expiry without `cryptography`, which would cost the manager 8 MB."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kit.crypto.summary import summarize_certificate

if TYPE_CHECKING:
    from datetime import datetime
    from pathlib import Path


def expiry_of(path: Path) -> datetime | None:
    """Return the expiry of the first certificate in a PEM file, None if there is none."""
    try:
        return summarize_certificate(path.read_bytes()).validity.not_after
    except OSError, ValueError:
        return None
