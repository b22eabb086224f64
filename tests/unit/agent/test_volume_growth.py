"""A volume is to blame for a full disk if its growth explains what the disk has lost."""

from __future__ import annotations

from decube.agent.full_disk.growth import DiskSample, find_filling_volumes


def blamed(*samples: tuple[int, dict[str, int]]) -> list[str]:
    return find_filling_volumes([DiskSample(*sample) for sample in samples], loss_min=100)


def test_the_growing_volume_is_blamed_and_not_the_large_one() -> None:
    assert blamed((500, {"db": 9000, "log": 0}), (300, {"db": 9010, "log": 190})) == ["log"]


def test_volumes_that_grow_alike_are_all_blamed() -> None:
    assert blamed((500, {}), (290, {"a": 70, "b": 70, "c": 70})) == ["a", "b", "c"]


def test_no_volume_is_blamed_for_other_data() -> None:
    """Also not for what it wrote before that."""
    assert blamed((9500, {"db": 0}), (500, {"db": 9000}), (300, {"db": 9010})) == []


def test_a_small_loss_is_not_enough() -> None:
    assert blamed((500, {"db": 0}), (450, {"db": 50})) == []


def test_a_restored_volume_is_not_blamed_for_appearing() -> None:
    assert blamed((500, {}), (300, {"restored": 9000})) == []
