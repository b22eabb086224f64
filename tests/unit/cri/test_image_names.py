"""Images get the names by which container runtimes look for them."""

from __future__ import annotations

import pytest

from decube.cri.image_names import validated_full_name
from decube.kit.errors import Invalid


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("web", "docker.io/library/web:latest"),
        ("docker.io/web:1", "docker.io/library/web:1"),
        ("index.docker.io/shop/web", "docker.io/shop/web:latest"),
        ("[fd00::1]:5000/web:1", "[fd00::1]:5000/web:1"),
        ("shop/web:1", "docker.io/shop/web:1"),
        ("localhost/web", "localhost/web:latest"),
        ("registry.internal:5000/shop/web:1.2", "registry.internal:5000/shop/web:1.2"),
    ],
)
def test_the_name_of_a_new_image_is_completed(name: str, expected: str) -> None:
    """`decube agent import` succeeded, but no container found an image without registry or tag."""
    assert validated_full_name(name) == expected


@pytest.mark.parametrize(
    "name",
    [
        "Web",
        "my web",
        "web:",
        "localhost/",
        f"web@sha256:{'0' * 64}",
        "a\nb",
        "web-",
        "a_b.test/c_",
    ],
)
def test_other_names_are_rejected(name: str) -> None:
    with pytest.raises(Invalid, match="is not the name of an image"):
        validated_full_name(name)
