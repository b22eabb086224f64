"""Reads JSON Web Tokens in compact form, and checks their signatures (RFC 7515, 7519, 8725).

Strict where parsers differ, because two of them must never see different claims: each member of an
object occurs once, and numbers are finite. Only asymmetric algorithms are accepted, those that
Kubernetes accepts. A key in the header of a token is never used.
"""

from __future__ import annotations

import json
import math
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from joserfc import jws
from joserfc.errors import JoseError
from joserfc.util import urlsafe_b64decode

from decube.kit.errors import Unauthenticated

if TYPE_CHECKING:
    from joserfc.jwk import Key

TOKEN_LENGTH_MAX: Final = 16 * 1024
"""Longer tokens of any kind are rejected before anything reads them."""
ALGORITHMS: Final = frozenset(
    {"RS256", "RS384", "RS512", "ES256", "ES384", "ES512", "PS256", "PS384", "PS512"}
)
_PARTS: Final = 3
# Extensions of RFC 7515 that would change the meaning of the token.
_EXTENSIONS: Final = ("crit", "b64")
_TIME_S_MAX: Final = 2.0**40
_REGISTRY: Final = jws.JWSRegistry(algorithms=ALGORITHMS, strict_check_header=False)
_REGISTRY.max_header_length = _REGISTRY.max_payload_length = TOKEN_LENGTH_MAX


class Jwt(NamedTuple):
    """A parsed JWT whose signature is not verified yet."""

    text: str
    key_id: str
    claims: dict[str, Any]

    def __repr__(self) -> str:
        return f"Jwt(key_id={self.key_id!r})"

    def is_signed_by(self, key: Key) -> bool:
        """Return whether a key signed this token."""
        try:
            jws.deserialize_compact(self.text, key, registry=_REGISTRY)
        except JoseError, ValueError:  # also a key of another type
            return False
        return True

    def string_claim(self, claim: str) -> str:
        """Return a string claim, or "" if it is missing or null. Raises `Unauthenticated`."""
        value = self.claims.get(claim)
        if value is None:
            return ""
        if not isinstance(value, str):
            raise token_error(f"its claim {claim} is not a string")
        return value

    def string_list_claim(self, claim: str) -> list[str]:
        """Return a claim of one or several strings, without nulls. Raises `Unauthenticated`."""
        value = self.claims.get(claim)
        texts = [
            text for text in (value if isinstance(value, list) else [value]) if text is not None
        ]
        if not all(isinstance(text, str) for text in texts):
            raise token_error(f"its claim {claim} is not a list of strings")
        return texts

    def end_s(self, now_s: float, leeway_s: float) -> float:
        """Return when the token expires, in seconds since 1970.

        Raises `Unauthenticated` if it is not valid now. `leeway_s` allows for clock skew.
        """
        end_s, begin_s = self._read_time_claim("exp"), self._read_time_claim("nbf")
        if end_s is None:
            raise token_error("it has no expiry (exp)")
        if end_s + leeway_s <= now_s:
            raise token_error("it has expired: get a new one")
        if begin_s is not None and begin_s - leeway_s > now_s:
            raise token_error("it is not valid yet (nbf): compare the clocks")
        return end_s + leeway_s

    def _read_time_claim(self, claim: str) -> float | None:
        value = self.claims.get(claim)
        if value is None:
            return None
        is_number = isinstance(value, int | float) and not isinstance(value, bool)
        if not is_number or not 0 <= value <= _TIME_S_MAX:
            raise token_error(f"its claim {claim} is not a time")
        return float(value)


def parse_jwt(text: str) -> Jwt:
    """Parse a JWT without verifying it. Raises `Unauthenticated`."""
    parts = text.split(".")
    if len(parts) != _PARTS:
        raise token_error("it has not the three parts of a JWT")
    header, claims = _decode_jwt_segment(parts[0]), _decode_jwt_segment(parts[1])
    algorithm, key_id = header.get("alg"), header.get("kid", "")
    if not isinstance(algorithm, str) or algorithm not in ALGORITHMS:
        raise token_error(f"its algorithm is not one of {', '.join(sorted(ALGORITHMS))}")
    if not isinstance(key_id, str):
        raise token_error("its key id is not a string")
    if any(name in header for name in _EXTENSIONS):
        raise token_error("its header has extensions that are not supported")
    return Jwt(text, key_id, claims)


def _decode_jwt_segment(part: str) -> dict[str, Any]:
    try:
        members = json.loads(
            urlsafe_b64decode(part.encode("ascii")).decode(),
            object_pairs_hook=_reject_duplicate_keys,
            parse_constant=_reject_nan_and_infinity,
            parse_float=_parse_finite_float,
        )
    except (ValueError, RecursionError) as error:
        raise token_error("it is not a valid JWT") from error
    if not isinstance(members, dict):
        raise token_error("it is not a valid JWT")
    return members


def _reject_duplicate_keys(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members = dict(pairs)
    if len(members) != len(pairs):
        raise ValueError("a member occurs twice")
    return members


def _reject_nan_and_infinity(name: str) -> float:
    raise ValueError(f"{name} is not JSON")


def _parse_finite_float(text: str) -> float:
    value = float(text)
    if not math.isfinite(value):
        raise ValueError("a number is too large")
    return value


def token_error(reason: str) -> Unauthenticated:
    """Return the error for a rejected token."""
    return Unauthenticated(f"the token is rejected: {reason}")
