"""The only tests that may fail once without failing the gate. Each entry is a bug to fix.

A test of crashes, fencing or durability never belongs here: a rare failure is what it looks for.
"""

from __future__ import annotations

from typing import Final

RERUNS: Final = {
    "web/test_pages.py::test_tabs_share_a_sign_in_and_a_sign_out": (
        "It failed once on a busy machine, and the cause is unknown."
    ),
}
"""The reason for each test, by its path below this directory, without parameters."""
