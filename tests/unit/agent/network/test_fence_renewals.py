"""The datagrams between the holder of a fence and its partner."""

from __future__ import annotations

from decube.agent.fencing.partner_socket import Renewal, decode_renewal, encode_renewal


def test_only_an_unchanged_renewal_of_a_known_term_is_accepted() -> None:
    renewal = Renewal("current", 12.5, is_response=True)
    payload = encode_renewal(renewal)
    assert decode_renewal(payload, ["other", "current"]) == renewal
    assert decode_renewal(payload, ["other"]) is None
    assert decode_renewal(payload[1:], ["current"]) is None
    for index in range(len(payload)):
        damaged = bytearray(payload)
        damaged[index] ^= 1
        assert decode_renewal(bytes(damaged), ["current"]) is None
