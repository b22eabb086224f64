"""Small files are transferred together, and large ones alone."""

import threading

import pytest
from tests.support.waiting import WAIT_S_MAX

from decube.client.file_batches import transfer_in_batches


def test_small_files_do_not_wait_for_each_other() -> None:
    """100 files took 100 round trips and more."""
    together = threading.Barrier(8, timeout=WAIT_S_MAX)

    def transfer(size: int) -> int:
        together.wait()
        return size

    assert list(transfer_in_batches(transfer, range(16), int)) == list(range(16))


def test_a_large_file_goes_alone() -> None:
    threads = transfer_in_batches(lambda _: threading.current_thread(), [1, 1 << 30, 1], int)
    assert list(threads) == [threading.current_thread()] * 3


def test_an_error_follows_the_earlier_results_and_ends_the_transfer() -> None:
    started = []

    def transfer(size: int) -> int:
        started.append(size)
        if size:
            raise OSError(f"file {size}")
        return size

    results = transfer_in_batches(transfer, range(100), int)
    assert next(results) == 0
    with pytest.raises(OSError, match="file 1"):
        next(results)
    assert sorted(started) == list(range(8))
