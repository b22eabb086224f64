"""Files of pods, as people and programs save them."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest

from decube.cli.pods.apply import changed_fields
from decube.cli.pods.file import read_pods
from decube.cli.pods.options import NamespaceOption, PodFields, merge_options_into_pod
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from pathlib import Path

POD = {"name": "web", "namespace": "prod", "labels": {"app": "é"}}
TEXT = "name: web\nnamespace: prod\nlabels:\n  app: é\n"


@pytest.mark.parametrize(
    "content",
    [
        TEXT.encode(),
        TEXT.encode("utf-8-sig"),
        TEXT.encode("utf-16"),
        TEXT.encode("utf-16-le"),
        TEXT.replace("\n", "\r\n").encode(),
        json.dumps(POD).encode("utf-16"),
        json.dumps([POD]).encode("utf-8-sig"),
        f"---\n{TEXT}...\n".encode(),
        f"{TEXT}created_at: 2026-01-31T12:00:00Z\n".encode(),
    ],
)
def test_a_file_is_read_in_every_encoding_that_it_declares(tmp_path: Path, content: bytes) -> None:
    file = tmp_path / "pods.yaml"
    file.write_bytes(content)
    assert [pod.pod for pod in read_pods(file)] == [POD]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("name: a\nname: b\n", r'the key "name" is there twice \(line 2, column 1\)'),
        ("{name: a, labels: {x: 1, x: 2}}", 'the key "x" is there twice'),
        ("name: a\nlabels: {x: yes}\n", "labels.x is a boolean, not a string: write it in quotes"),
        ("name: a\nlabels: {x: 1:30}\n", "labels.x is a number, not a string: write it in quotes"),
        ("name: a\nstatus:\n", 'status is empty: write a value, or ""'),
        ("name: caf\xe9\n", "line 1 is not valid UTF-8: save the file as UTF-8"),
        ("just text", "does not contain pods"),
    ],
)
def test_an_ambiguous_file_is_rejected_with_the_cause(
    tmp_path: Path, text: str, message: str
) -> None:
    file = tmp_path / "pods.yaml"
    file.write_bytes(text.encode("latin-1"))
    with pytest.raises(Invalid, match=message):
        read_pods(file)


@pytest.mark.parametrize(
    ("fields", "scope", "message"),
    [
        (
            PodFields(),
            NamespaceOption(namespace="staging"),
            'namespace "prod" in the file does not match',
        ),
        (
            PodFields(label=("app=x",)),
            None,
            r'labels.app "é" in the file does not match --label "x"',
        ),
        (PodFields(label=("app-",)), None, r'labels.app "é" in the file does not match --label'),
    ],
)
def test_an_option_that_contradicts_the_file_is_rejected(
    fields: PodFields, scope: NamespaceOption | None, message: str
) -> None:
    """`-n staging` created a pod in staging, without a word about `namespace: prod`."""
    with pytest.raises(Invalid, match=message):
        merge_options_into_pod(POD, fields, scope)


def test_an_option_adds_to_a_file_and_can_repeat_it() -> None:
    merged = merge_options_into_pod(
        POD, PodFields(label=("tier=x",)), NamespaceOption(namespace="prod")
    )
    assert merged == {**POD, "labels": {"app": "é", "tier": "x"}}
    merged = merge_options_into_pod({"name": "a"}, PodFields(), NamespaceOption(namespace="b"))
    assert merged == {"name": "a", "namespace": "b"}


def test_a_key_without_a_value_has_no_labels(tmp_path: Path) -> None:
    file = tmp_path / "pods.yaml"
    file.write_text("name: a\nlabels:\n  # app: web\n")
    assert [pod.pod for pod in read_pods(file)] == [{"name": "a", "labels": {}}]


def test_apply_changes_only_the_fields_that_differ() -> None:
    current = {"name": "a", "status": "x", "node_name": "n", "labels": {"a": "1", "b": "2"}}
    assert changed_fields(current, {"name": "a", "status": "x", "labels": {"a": "1"}}) == {}
    assert changed_fields(current, {"name": "a", "status": "y"}) == {"status": "y"}
    assert changed_fields(current, {"labels": {"a": None, "c": "3"}}) == {
        "labels": {"b": "2", "c": "3"}
    }
    assert changed_fields(current, {"resource_version": "7", "annotations": {"k": None}}) == {}
