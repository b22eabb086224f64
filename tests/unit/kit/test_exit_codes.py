"""The table of exit codes is complete. `make check` compares its page with it."""

from __future__ import annotations

from decube.kit.errors import ERROR_MAPPINGS
from decube.kit.exit_codes import MEANINGS, ExitCode


def test_every_reason_not_to_start_has_its_own_exit_code() -> None:
    shared = {response.exit_code for response in ERROR_MAPPINGS.values()}
    assert set(MEANINGS) == set(ExitCode)
    assert not shared & {int(code) for code in ExitCode}
