"""Why etcd ended: because of its data, or for another reason."""

from __future__ import annotations

import pytest

from decube.etcd_clusters.lifecycle import indicates_corruption


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (["panic: assertion failed: Page expected to be: 167, but self identifies as 0"], True),
        (["unexpected fault address 0x7f4d4c0a7000", "fatal error: fault"], True),
        (["discovery failed: walpb: crc mismatch: expected: 848dc05b computed: 7f11f27a"], True),
        (["failed to open database: invalid database", "panic: failed to open database"], True),
        (["discovery failed: listen tcp 127.0.0.1:2380: bind: address already in use"], False),
        (["panic: failed to commit tx: write db: no space left on device"], False),
        (["discovery failed: cannot access data directory: permission denied"], False),
        (["flag provided but not defined: -pre-votes"], False),
        (["invalid downgrade; server version is lower than determined cluster version"], False),
        (["prober detected unhealthy status"], False),
        ([], False),
    ],
)
def test_the_last_words_of_etcd(words: list[str], *, expected: bool) -> None:
    assert indicates_corruption(words) is expected
