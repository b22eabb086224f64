"""The indexes of a cache tell when they have lost an entry."""

from __future__ import annotations

from decube.objects.cache_storage import Entries, Entry
from decube.store.types import KeyValue


def pod(key: bytes, node: str) -> Entry[None]:
    row = KeyValue(key=key, value=b"", create_revision=1, mod_revision=1, version=1)
    return Entry(row, None, (("node", node),))


def test_a_removal_marker_changes_only_when_an_entry_leaves() -> None:
    """The watches of a node are authorized again only then."""
    entries = Entries[None]()
    for key in (b"a", b"b", b"c"):
        entries.add(pod(key, "one"))
    for change, is_removal in (
        (lambda: entries.add(pod(b"a", "one")), False),
        (lambda: entries.add(pod(b"a", "two")), True),
        (lambda: entries.remove(b"a"), False),
        (lambda: entries.remove(b"b"), True),
        (lambda: entries.remove(b"c"), True),
    ):
        before = entries.removal_marker("node", "one")
        change()
        assert (entries.removal_marker("node", "one") != before) == is_removal
