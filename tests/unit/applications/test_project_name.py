"""The name of a project is found without the loader."""

lazy from pathlib import Path

import pytest

from decube.applications.compose.loader import Source
from decube.applications.compose.project_name import find_project_directory, guess_project_name


@pytest.mark.parametrize(
    ("files", "name"),
    [
        ({"compose.yaml": "services: {}"}, "myshop"),
        ({"Dockerfile": ""}, "my-shop"),
        ({"compose.yaml": "name: 'web_shop' # x\nnetworks:\n  a:\n    name: b"}, "web-shop"),
        ({"compose.yaml": "name: a", "compose.override.yaml": "name: b"}, "b"),
        ({"compose.yaml": "name: a", ".env": "export COMPOSE_PROJECT_NAME='c'"}, "c"),
        ({"compose.yaml": "name: ${FIRST}-${SECOND:-d}", ".env": "FIRST=c"}, "c-d"),
        ({"compose.yaml": "name: a", "e.yaml": "name: e", ".env": "COMPOSE_FILE=e.yaml"}, "e"),
        ({"compose.yaml": '{"services": {"name": {"name": "a"}}, "name": "b"}'}, "b"),
        ({"compose.yaml": "name: ["}, "myshop"),
    ],
)
def test_the_name_follows_the_rules_of_compose(
    tmp_path: Path, files: dict[str, str], name: str
) -> None:
    (directory := tmp_path / "My.Shop").mkdir()
    for file, text in files.items():
        (directory / file).write_text(text)
    assert guess_project_name(Source(), directory) == name


def test_a_subdirectory_belongs_to_its_project(tmp_path: Path) -> None:
    (tmp_path / "compose.yaml").touch()
    (inner := tmp_path / "src" / "web").mkdir(parents=True)
    assert find_project_directory(inner) == tmp_path
