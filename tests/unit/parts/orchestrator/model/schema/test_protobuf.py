"""Bodies of kubectl and client-go."""

from __future__ import annotations

import pytest

from decube.parts.orchestrator.model.schema.protobuf import MAGIC, MalformedProtobuf, decode


def field(number: int, content: bytes | str) -> bytes:
    """Return a field with bytes."""
    content = content.encode() if isinstance(content, str) else content
    return bytes([number << 3 | 2, len(content)]) + content


def envelope(api_version: str, kind: str, content: bytes) -> bytes:
    return MAGIC + field(1, field(1, api_version) + field(2, kind)) + field(2, content)


def test_a_config_map_is_decoded() -> None:
    entry = field(1, "x") + field(2, "1")
    body = envelope("v1", "ConfigMap", field(1, field(1, "a")) + field(2, entry))
    expected = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "a"},
        "data": {"x": "1"},
    }
    assert decode(body) == expected


def test_options_of_a_deletion_have_the_version_of_any_kind() -> None:
    """Only those of core kinds were known, so client-go could delete nothing else."""
    found = decode(envelope("coordination.k8s.io/v1", "DeleteOptions", field(4, "Background")))
    assert found["propagationPolicy"] == "Background"


def test_a_negative_number_is_decoded() -> None:
    minus_one = bytes([1 << 3]) + b"\xff" * 9 + b"\x01"
    found = decode(envelope("apps/v1", "Deployment", field(2, minus_one)))
    assert found["spec"]["replicas"] == -1


@pytest.mark.parametrize(
    "content",
    [b"\x0a", b"\x0a\x05a", b"\x0b", b"\x80" * 11, b"\x08\x01", field(1, field(1, b"\xff"))],
)
def test_other_bytes_are_rejected(content: bytes) -> None:
    with pytest.raises(MalformedProtobuf):
        decode(envelope("v1", "ConfigMap", content))
