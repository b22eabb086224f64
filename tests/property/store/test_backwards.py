"""The last keys of a range are found, whatever the keys are."""

from __future__ import annotations

from bisect import bisect_left

import pytest
from hypothesis import given
from hypothesis import strategies as st

from decube.store import pages as paging
from decube.store.types import KeyRange, KeyValue, RangeResult, Revision

KEYS = st.sets(st.binary(min_size=1, max_size=20) | st.integers(0, 400).map(lambda n: b"%05d" % n))


@given(KEYS, st.binary(max_size=3), st.integers(1, 7))
async def test_pages_from_the_end_are_the_whole_range(
    content: set[bytes], start: bytes, size: int
) -> None:
    keys = sorted(content)

    async def read(part: KeyRange, limit: int) -> RangeResult:
        inside = keys[bisect_left(keys, part.key) : bisect_left(keys, part.end)]
        found = [KeyValue(key, b"", Revision(1), Revision(1), 1) for key in inside[:limit]]
        return RangeResult(Revision(1), tuple(found), len(inside), len(inside) > limit)

    rest = KeyRange(start or b"\0", b"\xff" * 21)
    expected = [key for key in keys if rest.key <= key < rest.end]
    pages: list[bytes] = []
    while rest.key < rest.end:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(paging, "_KEYS_READ", 3)  # so that it has to search
            page, rest = await paging.last_page(read, rest, size)
        assert len(page) >= size or rest.key == rest.end
        pages = [*(kv.key for kv in page), *pages]
    assert pages == expected
