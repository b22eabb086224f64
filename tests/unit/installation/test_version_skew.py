"""`decube upgrade` leaves a release that it cannot judge to that release's own command."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.installation.layout import Installation, Layout
from decube.installation.upgrade.checks import check_skew
from decube.installation.upgrade.record import Release
from decube.installation.versions import parse_version
from decube.kit.errors import Conflict
from decube.kit.version import product_version

if TYPE_CHECKING:
    from pathlib import Path


def test_an_upgrade_accepts_0_7_and_the_next_one(tmp_path: Path) -> None:
    def check(version: str) -> str:
        installation = Installation(name="m", host="127.0.0.1", roles=("executor",))
        target = Release(id="target", version=version, units={})
        return check_skew(Layout(tmp_path), installation, target)

    major, minor, *_ = parse_version(product_version()) or ()
    assert check("0.7.0") == check(f"{major}.{minor + 1}.0") == ""
    with pytest.raises(Conflict, match="up to the next minor one") as raised:
        check(f"{major}.{minor + 2}.0")
    assert "that release's own `decube upgrade`" in str(raised.value.details["hint"])
