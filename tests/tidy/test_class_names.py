"""Within a part, a search for the name of a public class finds one class."""

from __future__ import annotations

import re
from collections import defaultdict

from tests.support.parts import PACKAGES_OF_PARTS
from tests.tidy.test_size import said, tracked

PUBLIC_CLASS = re.compile(r"^class ([A-Z]\w*)", re.MULTILINE)


def test_public_class_names_are_unique_within_a_part() -> None:
    modules = defaultdict(list)
    for part, packages in PACKAGES_OF_PARTS.items():
        for path in tracked(*(f"src/decube/{package}/*.py" for package in packages)):
            for name in PUBLIC_CLASS.findall(path.read_text()):
                modules[part, name].append(said(path))
    duplicates = {key: paths for key, paths in modules.items() if len(paths) > 1}
    assert not duplicates, f"name these classes after their roles: {duplicates}"
