"""`decube apply` reads the same objects from a file as the real kubectl."""

from __future__ import annotations

import json
import os
import random  # noqa: TID251 - seeded
import subprocess
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.effort import EFFORT
from tests.support.tools import require

from decube.cli.kubernetes.manifests import read_objects
from decube.kit.documents.yaml_reader import parse_documents

if TYPE_CHECKING:
    from pathlib import Path

HEAD = "apiVersion: example.com/v1\nkind: Thing\nmetadata: {name: a, labels: {a: b}}\n"
METADATA = {"name": "a", "labels": {"a": "b"}}
THING = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": METADATA, "data": {"a": "ok 🚀"}}
LISTED = {"apiVersion": "v1", "kind": "ConfigMapList", "items": [{"metadata": METADATA}]}
FILES = {
    "json with tabs and escapes": json.dumps(THING, indent="\t").encode(),
    "several json objects": f"{json.dumps(THING)}{json.dumps(THING)}\n{json.dumps(THING)}".encode(),
    "json with separators": f"{json.dumps(THING)}\n---\n{HEAD}".encode(),
    "a typed list": json.dumps(LISTED).encode(),
    "tabs": f"{HEAD}a:\t1\t# the first\nb:\t\n- c\t\n".encode(),
    "crlf": f"{HEAD}a: |\n  b\n  c\n---\n{HEAD}".replace("\n", "\r\n").encode("utf-8-sig"),
    "utf-16": f"{HEAD}a: é🚀\n".encode("utf-16"),
    "concatenated marks": f"{HEAD}---\n\ufeff{HEAD}".encode("utf-8-sig"),
    "merge keys": f"{HEAD}a: &a {{b: 1, c: 1}}\nd: {{b: 2, <<: [*a, {{c: 3}}], e: 4}}\n".encode(),
    "repeated keys and anchors": f"{HEAD}a: &a 1\na: &a 2\nb: *a\n".encode(),
    "tags": f"{HEAD}a: [!!str 1, !!int '3', !!binary aGk=, !own 12, ! 12, !!set {{b}}]\n".encode(),
    "keys": f"{HEAD}a: {{on: a, n: b, 1.10: c, 0x10: d, 1e3: e, 1e6: f, 1e-5: g}}\n".encode(),
}


def read_by_kubectl(file: Path) -> list[Any]:
    command = [require("kubectl"), f"--kubeconfig={os.devnull}", "label", "--local", "--overwrite"]
    done = subprocess.run([*command, "-f", file, "a=b", "-ojson"], capture_output=True, check=True)
    return parse_documents(done.stdout.decode())


def check(directory: Path, content: bytes) -> None:
    file = directory / "manifest.yaml"
    file.write_bytes(content)
    objects = [item for _, item in read_objects([file], recursive=False)]
    assert objects == read_by_kubectl(file)


@pytest.mark.parametrize("name", FILES)
def test_a_file_has_the_objects_that_kubectl_reads(tmp_path: Path, name: str) -> None:
    """PyYAML rejected most of these."""
    check(tmp_path, FILES[name])


@pytest.mark.effort
def test_random_scalars_have_the_values_that_kubectl_reads(tmp_path: Path) -> None:
    chance = random.Random(1)  # noqa: S311 - not for secrets
    pieces = [
        *"0017989._+-eExXbo",
        "0x",
        "0b",
        "f",
        "y",
        "N",
        "On",
        "oFF",
        "null",
        "~",
        ":3",
        "=",
        "2026-01-01",
    ]
    texts = {"".join(chance.choices(pieces, k=chance.randint(1, 4))) for _ in range(3000 * EFFORT)}
    check(
        tmp_path,
        (
            HEAD + "".join(f"v{n}: {text}\n" for n, text in enumerate(sorted(texts - {"-"})))
        ).encode(),
    )
