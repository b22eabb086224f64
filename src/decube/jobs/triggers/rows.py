"""The rows that keep a delivery from being repeated, and a secret from becoming valid again."""

from __future__ import annotations

from typing import Final

import msgspec

from decube.objects.kind import ROOT
from decube.store.row_format import RAW
from decube.store.table import Table


class DeliveryRecord(msgspec.Struct, frozen=True, omit_defaults=True):
    """Marks a delivery as handled. `run` is "" if it arrived during a pause."""

    received_at: str = ""
    run: str = ""


DELIVERIES: Final = Table(f"{ROOT}trigger-deliveries/".encode(), DeliveryRecord, "deliveries")
"""Named `TRIGGER/DIGEST`. A damaged one still marks its delivery as handled, and never expires."""
REVOCATIONS: Final = Table(
    f"{ROOT}trigger-revocations/".encode(),
    RAW,
    "revoked secrets",
    beyond_quota=True,
    withdraws_access=True,
)
"""Each replaced or deleted secret leaves its id, so that no restore makes it valid again."""
