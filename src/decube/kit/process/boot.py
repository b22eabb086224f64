"""Tells one boot of the machine from the next."""

from __future__ import annotations


def read_boot_id() -> str:
    """Return the id that the kernel draws at each boot. Raises `OSError`."""
    with open("/proc/sys/kernel/random/boot_id", encoding="ascii") as file:  # noqa: PTH123
        return file.read().strip()
