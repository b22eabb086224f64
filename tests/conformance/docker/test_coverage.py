"""The comparison with Docker covers what the manual promises, and allows only what that lists."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import yaml
from tests.conformance.docker.differences import ALLOWED, NOT_OBSERVED
from tests.conformance.docker.generator import PROJECT_COUNT, changed, generate
from tests.support.tools import ROOT

from decube.applications.compose import keys

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.conformance.docker.projects import Model


def keys_of(model: Model, parent: str = "") -> Iterator[tuple[str, str]]:
    for key, value in model.items():
        yield parent, key
        kind = f"{parent}.{key}".lstrip(".")
        if isinstance(value, dict | list):
            for _, child in keys._children(kind, kind, value):
                yield from keys_of(child, kind)


def test_the_projects_have_every_supported_key() -> None:
    projects = [generate(seed) for seed in range(PROJECT_COUNT)]
    accepted = [project for project in projects if not project.rejected_key]
    models = [project.model for project in accepted]
    included = {p.files[name].text for p in accepted for name in p.top.get("include", ())}
    models += [yaml.safe_load(text or "") for text in included]
    used = {pair for model in models for pair in keys_of(model)}
    used.add(("secrets", "content"))  # Only the loader may write it, for `environment`.
    rules = (rule for rule in keys.RULES if rule.verdict == "supported")
    assert {(rule.parent, key) for rule in rules for key in rule.keys.split()} - used == set()


def test_a_seed_always_gives_the_same_project_and_change() -> None:
    assert changed(generate(7)) == changed(generate(7))


def test_the_allowed_differences_are_those_of_the_manual() -> None:
    page = (ROOT / "docs/reference/docker-differences.md").read_text()
    _header, *subjects = re.findall(r"^\| (.+?) \|", page, re.MULTILINE)
    assert sorted(subjects) == sorted(ALLOWED | NOT_OBSERVED)
