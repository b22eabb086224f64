"""The representation of the response to a write."""

from __future__ import annotations

import pytest

from decube.apiserver.http.content import prefers_table

TABLE = ";as=Table;g=meta.k8s.io;v=v1"
PROTOBUF = "application/vnd.kubernetes.protobuf"


@pytest.mark.parametrize(
    ("accept", "expected"),
    [
        (f"application/json{TABLE},application/json", True),
        (f"{PROTOBUF}{TABLE},application/json{TABLE}", True),
        (f"application/json,application/json{TABLE}", False),
        # A TokenRequest got a table without its token.
        (f"{PROTOBUF}{TABLE},application/json", False),
        (f"text/html{TABLE}", False),
    ],
)
def test_a_write_negotiates_a_table_like_a_read(accept: str, *, expected: bool) -> None:
    assert prefers_table(accept) is expected
