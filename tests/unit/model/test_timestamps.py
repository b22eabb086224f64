"""Timestamps have the format of Kubernetes' `Time`."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from decube.model.timestamps import rfc3339


def test_a_time_is_padded_and_cut_to_its_second() -> None:
    time = datetime(987, 1, 2, 3, 4, 5, 999_999, tzinfo=UTC)
    assert rfc3339(time) == "0987-01-02T03:04:05Z"
    assert rfc3339(time + timedelta(microseconds=1)) == "0987-01-02T03:04:06Z"
