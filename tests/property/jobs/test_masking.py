"""The mask hides every secret, however the output is cut, and holds back as little as possible."""

from __future__ import annotations

import base64
import itertools
import random  # noqa: TID251 - with a seed

from hypothesis import given
from hypothesis import strategies as st

from decube.jobs.executor.supervisor.masking import MASK, OIDC_TOKEN_START, SecretMasker

# Few letters, so that secrets repeat, overlap and contain each other.
TEXTS = st.text("abc\n", max_size=60).map(str.encode)
SECRETS = st.lists(st.text("abc", min_size=1, max_size=5).map(str.encode), max_size=4)
PIECES = st.lists(TEXTS, max_size=12)


def masked_at_once(text: bytes, secrets: list[bytes]) -> bytes:
    """Mask a whole text by marking each of its bytes."""
    hidden = [False] * len(text)
    for secret in secrets:
        for start in range(len(text)):
            if text.startswith(secret, start):
                hidden[start : start + len(secret)] = [True] * len(secret)
    masked = b""
    for start, is_hidden in enumerate(hidden):
        if not is_hidden:
            masked += text[start : start + 1]
        elif not start or not hidden[start - 1]:
            masked += MASK
    return masked


@given(PIECES, SECRETS)
def test_the_result_does_not_depend_on_the_pieces(
    pieces: list[bytes], secrets: list[bytes]
) -> None:
    mask = SecretMasker(secrets)
    masked = b"".join([mask.feed(piece) for piece in pieces]) + mask.finish()
    assert masked == masked_at_once(b"".join(pieces), secrets)
    assert not [secret for secret in secrets if secret in masked]


@given(PIECES, SECRETS)
def test_only_the_start_of_a_secret_is_held_back(pieces: list[bytes], secrets: list[bytes]) -> None:
    mask = SecretMasker(secrets)
    text = printed = b""
    for piece in pieces:
        text += piece
        printed += mask.feed(piece)
        rest = masked_at_once(text, secrets)[len(printed) :]
        longest = max(map(len, secrets), default=1)
        starts = {secret[:size] for secret in secrets for size in range(1, len(secret))}
        assert not rest or any(text.endswith(start) for start in starts)
        assert len(rest) < longest + len(MASK) * longest


@given(
    st.integers(0, 80),
    st.integers(16, 80),
    st.sampled_from([b"\n", b"\r\n", b"\n    "]),
    st.integers(1, 200),
)
def test_a_secret_is_masked_across_wrapped_lines(
    start: int, width: int, line_break: bytes, piece_bytes: int
) -> None:
    """The output of `base64` showed secrets that were longer than one of its lines."""
    text = base64.b64encode(random.Random(1).randbytes(180))  # noqa: S311 - as above
    lines = [text[offset : offset + width] for offset in range(0, len(text), width)]
    wrapped, mask = line_break.join(lines), SecretMasker([text[start : start + 100]])
    offsets = range(0, len(wrapped), piece_bytes)
    masked = b"".join(mask.feed(wrapped[offset : offset + piece_bytes]) for offset in offsets)
    assert b"".join((masked + mask.finish()).split()) == text[:start] + MASK + text[start + 100 :]


def test_a_line_is_printed_at_once() -> None:
    mask = SecretMasker([b"hunter2"])
    assert mask.feed(b"first line\n") == b"first line\n"
    assert mask.feed(b"ends with h\n") == b"ends with h\n"
    assert mask.feed(b"password: hun") == b"password: "
    assert mask.feed(b"ter2\n") == b"***\n"
    assert mask.feed(b"hunt") == b""
    assert mask.feed(b"ing\n") == b"hunting\n"


@given(st.lists(st.integers(0, 200), max_size=8))
def test_a_run_with_a_token_masks_oidc_tokens_wherever_they_are_cut(cuts: list[int]) -> None:
    text = b'"%s.de-c_u.be" ok\n%s.a.b' % (OIDC_TOKEN_START, OIDC_TOKEN_START)
    mask, edges = SecretMasker([b"decube_run_1"]), [0, *sorted(cuts), len(text)]
    pieces = [mask.feed(text[start:end]) for start, end in itertools.pairwise(edges)]
    assert b"".join(pieces) + mask.finish() == b'"***" ok\n***'
