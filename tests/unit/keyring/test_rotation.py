"""Merging keyrings never takes a rotation back, and never adopts that of another cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
import pytest

from decube.keyring.keys import Keys
from decube.keyring.rotation import Rotation, versions_of

if TYPE_CHECKING:
    from decube.keyring.phases import Phase

OWN, OTHER, NEW = "o" * 32, "f" * 32, "n" * 32


def rotated(identity: str, generation: int, phase: Phase = "trust") -> Keys:
    rotation = Rotation(generation=generation, phase=phase, old=identity, new=NEW)
    return Keys((identity,)).with_rotation("secrets", rotation)


def test_the_later_phase_wins_in_both_orders() -> None:
    early, late = rotated(OWN, 2), rotated(OWN, 5, "done")
    assert early.merged(late) == late.merged(early) == Keys((OWN,)).merged(late) == late


def test_the_rotations_of_another_cluster_are_ignored() -> None:
    merged = Keys((OWN,)).merged(rotated(OTHER, 9))
    assert merged == Keys((OWN, OTHER, NEW))


def test_an_earlier_release_finds_its_identity_and_the_new_key() -> None:
    assert msgspec.to_builtins(rotated(OWN, 5, "done"))["kubernetes"] == (OWN, NEW)


@pytest.mark.parametrize(
    ("before", "after"), [("prepare", "trust"), ("trust", "issue"), ("issue", "distrust")]
)
def test_servers_in_neighbouring_phases_accept_each_other(before: Phase, after: Phase) -> None:
    pair = [
        versions_of(rotated(OWN, 1, phase).rotations["secrets"], OWN) for phase in (before, after)
    ]
    for one, other in (pair, reversed(pair)):
        assert {one.active, one.for_clients} <= set(other.trusted)


def test_no_secret_is_printed() -> None:
    rotation = rotated(OWN, 1).rotations["secrets"]
    assert NEW not in f"{rotation!r} {versions_of(rotation, OWN)!r}"
