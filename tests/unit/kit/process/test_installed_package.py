"""Which changes on disk count as a replaced package."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING

import pytest

from decube.kit.errors import Unavailable
from decube.kit.process.installed_package import InstalledPackage

if TYPE_CHECKING:
    from pathlib import Path

RECORD = "decube/__init__.py,sha256=one,1\n"


def install(site: Path, record: str = "", version: str = "0.1.0") -> Path:
    shutil.rmtree(site, ignore_errors=True)
    (site / "decube").mkdir(parents=True)
    (site / "decube/__init__.py").write_text(version)
    if record:
        (site / f"decube-{version}.dist-info").mkdir()
        (site / f"decube-{version}.dist-info/RECORD").write_text(record)
    return site / "decube"


@pytest.mark.parametrize(
    ("record", "version"), [(RECORD.replace("one", "two"), "0.1.0"), (RECORD, "0.2.0")]
)
def test_another_wheel_is_noticed_until_the_first_is_back(
    tmp_path: Path, record: str, version: str
) -> None:
    package = InstalledPackage(install(tmp_path, RECORD))
    assert not package.check()
    install(tmp_path, record, version)
    assert "restart it" in package.check()
    install(tmp_path, f"{RECORD}decube/__pycache__/__init__.pyc,,\n../bin/decube,sha256=other,1\n")
    assert not package.check()


def test_a_copy_without_a_record_is_watched_too(tmp_path: Path) -> None:
    package = InstalledPackage(install(tmp_path / "site"))
    assert not package.check()
    install(tmp_path / "site", version="0.10.0")
    assert package.check()


def test_a_checkout_may_be_edited(tmp_path: Path) -> None:
    (tmp_path / "pyproject.toml").touch()
    package = InstalledPackage(install(tmp_path / "src"))
    install(tmp_path / "src", version="0.10.0")
    assert not package.check()


def test_a_module_that_is_gone_is_explained(tmp_path: Path) -> None:
    package = InstalledPackage(install(tmp_path, RECORD))
    package.find_spec("decube.misspelled")
    shutil.rmtree(tmp_path)
    package.find_spec("optional_library")
    with pytest.raises(Unavailable, match=r"cannot load decube\.moved: .* restart it"):
        package.find_spec("decube.moved")
