"""A lazy index finds what a scan would, and evaluates each version of an entry at most once."""

from __future__ import annotations

from functools import partial

from hypothesis import given
from hypothesis import strategies as st

from decube.objects.cache_storage import EVICTABLE_INDEXES_MAX, Entries, Entry
from decube.store.types import KeyValue, Revision

KEYS = st.sampled_from([b"1", b"2", b"3"])
GROUPS = st.sampled_from(["x", "y"])


def entry_of(key: bytes, letters: str, group: str = "x") -> Entry[str]:
    return Entry(KeyValue(key, b"", Revision(1), Revision(1), 1), letters, (("group", group),))


def letters_of(entry: Entry[str]) -> str:
    return entry.view


@given(st.lists(st.builds(entry_of, KEYS, st.text("ab", max_size=3), GROUPS) | KEYS | st.none()))
def test_it_agrees_with_a_scan_after_any_changes(steps: list[Entry[str] | bytes | None]) -> None:
    entries: Entries[str] = Entries()
    for step in (*steps, None):
        if isinstance(step, Entry):
            entries.add(step)
        elif step is not None:
            entries.remove(step)
        else:
            for scope in (None, ("group", "x")):
                index = entries.lazy_index(letters_of, scope)
                index.refresh()
                scanned = entries if scope is None else entries.select(*scope)
                found = {
                    (value, entry) for value in index.values() for entry in index.select(value)
                }
                assert found == {(letter, entry) for entry in scanned for letter in entry.view}


def test_only_the_latest_version_of_a_changed_entry_is_evaluated() -> None:
    evaluated: list[str] = []

    def values_of(entry: Entry[str]) -> str:
        evaluated.append(entry.view)
        return entry.view

    entries: Entries[str] = Entries()
    entries.add(entry_of(b"1", "a"))
    entries.add(entry_of(b"2", "b"))
    assert [entries.lazy_index(values_of, None).refresh(1) for _ in range(2)] == [False, True]
    for letter in "cde":
        entries.add(entry_of(b"1", letter))
    entries.lazy_index(values_of, None).refresh()
    assert evaluated == ["a", "b", "e"]


def test_the_least_recently_used_index_is_dropped_unless_it_is_pinned() -> None:
    entries: Entries[str] = Entries()
    entries.add(entry_of(b"1", "a"))
    pinned = entries.lazy_index(letters_of, None)
    evictable = partial(entries.lazy_index, scope=None, is_evictable=True)
    functions = [partial(letters_of) for _ in range(EVICTABLE_INDEXES_MAX)]
    first, second, *_ = map(evictable, functions)
    evictable(functions[0])
    evictable(partial(letters_of))
    assert evictable(functions[0]) is first
    assert evictable(functions[1]) is not second
    assert entries.lazy_index(letters_of, None) is pinned
