from __future__ import annotations

from pathlib import Path

import pytest

from decube.config.auth_token import JwtSettings, parse_auth_token
from decube.kit.durations import Duration


def test_the_notation_is_that_of_etcd() -> None:
    assert parse_auth_token("simple") is None
    text = "jwt,pub-key=/k/a.pub,priv-key=/k/a.key,sign-method=RS256,ttl=10m"
    assert parse_auth_token(text) == JwtSettings(
        sign_method="RS256",
        public_key_file=Path("/k/a.pub"),
        private_key_file=Path("/k/a.key"),
        ttl=Duration.of_seconds(600),
    )


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("", "is not a kind of token"),
        ("simple,ttl=5m", "is not a kind of token"),
        ("jwt,priv-key=/k", "has no sign-method"),
        ("jwt,sign-method=RS256,key=/k", "is not one of"),
        ("jwt,sign-method=RS256,sign-method=RS384", "is not one of"),
        ("jwt,sign-method=RS256,ttl=soon", "is not a duration"),
    ],
)
def test_another_notation_is_rejected_with_the_correct_one(text: str, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        parse_auth_token(text)
