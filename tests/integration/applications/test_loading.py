"""`decube deploy --dry-run` with the specification's loader."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.cli import InnerCli
from tests.support.tools import ROOT, require

from decube.applications.compose.keys import rule_of

if TYPE_CHECKING:
    from collections.abc import Iterator

Json = dict[str, Any]
WEB = "services: {web: {image: 'app:${TAG}', command: [echo, $$HOME]}}"


@pytest.fixture(autouse=True)
def _in_a_project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "My_Shop").mkdir()
    monkeypatch.chdir(tmp_path / "My_Shop")


def deploy(files: dict[str, str | bytes], *arguments: str) -> subprocess.CompletedProcess[str]:
    for name, content in files.items():
        Path(name).write_bytes(content.encode() if isinstance(content, str) else content)
    cli = InnerCli({"PATH": str(require("decube-compose").parent)}, reason="it needs no server")
    return cli("deploy", "--dry-run", "-o", "json", *arguments)


def containers(done: subprocess.CompletedProcess[str]) -> Json:
    assert done.returncode == 0, done.stderr
    workloads = [obj for obj in json.loads(done.stdout)["items"] if obj["kind"] == "Deployment"]
    assert {obj["metadata"]["namespace"] for obj in workloads} == {"my-shop"}
    return {
        o["metadata"]["name"]: o["spec"]["template"]["spec"]["containers"][0] for o in workloads
    }


def test_variables_overrides_profiles_and_extends_are_resolved() -> None:
    override = "services: {worker: {extends: {file: compose.yaml, service: web}, profiles: [all]}}"
    files = {"compose.yaml": WEB, "compose.override.yaml": override, ".env": "\ufeffTAG=2\r\n"}
    assert list(containers(deploy({**files}))) == ["web"]
    worker = containers(deploy({}, "--profile", "all"))["worker"]
    assert (worker["image"], worker["args"]) == ("app:2", ["echo", "$HOME"])


@pytest.mark.parametrize(
    ("files", "message"),
    [
        ({}, "neither a compose.yaml nor a Dockerfile"),
        ({"compose.yaml": "services: {web: {imagee: a}}"}, "imagee"),
        ({"compose.yaml": "services: {web: {image: a, x-decube: {a: b}}}"}, "are domains, port"),
        ({"compose.yaml": "services: {a: {image: a, deploy: {x-decube: {a: b}}}}"}, "move it to"),
        ({"compose.yaml": WEB + "\nx-decube: {domain: a}"}, "unknown field `domain`"),
        ({"compose.yaml": WEB, ".env": "TAG=2".encode("utf-16")}, "UTF-16"),
        ({"compose.yaml": WEB, ".env": "# é\nTAG=é".encode("latin-1")}, "line 2 of"),
        ({"compose.yaml": WEB, ".env": "A=1\rTAG=2\r"}, "CR alone"),
        ({"compose.yaml": WEB, ".env": 'TAG="hunter2'}, "unterminated"),
        ({"compose.yaml": "services: {a: {image: a, env_file: e}}", "e": "A=1\rB=2"}, "CR alone"),
        ({"compose.yaml": "services: {a: {image: a, env_file: e}}"}, "the variables of e"),
        ({"compose.yaml": "services:\n\tweb: {}"}, "a tab is used for indentation"),
        ({"compose.yaml": f"```yaml\n{WEB}\n```"}, "a line with ``` is not YAML"),
        ({"compose.yaml": f"{WEB}\nx-decube: {'[' * 5000}{']' * 5000}"}, "nested too deeply"),
        ({"compose.yaml": "services: {a: {image: a, depends_on: [a]}}"}, "cycle detected: a -> a"),
        ({"compose.yaml": "services: {a: {image: a, depends_on: [b]}}"}, 'undefined service "b"'),
        ({"compose.yaml": "services: {a: {image: a, networks: [b]}}"}, "undefined network b"),
    ],
)
def test_a_wrong_file_is_an_error_with_its_cause(files: Json, message: str) -> None:
    done = deploy(files)
    assert (done.returncode != 0, done.stdout) == (True, "")
    assert message in done.stderr
    assert "hunter2" not in done.stderr


def test_many_dependencies_take_no_exponential_time() -> None:
    names = [f"s{number}" for number in range(40)]
    services = {name: {"image": "a", "depends_on": names[:i]} for i, name in enumerate(names)}
    assert len(containers(deploy({"compose.yaml": json.dumps({"services": services})}))) == 40


@pytest.mark.slow
def test_variables_that_double_reach_a_limit() -> None:
    """The loader took all memory, and the error was Go's stack."""
    lines = [f"V{number + 1}=${{V{number}}}${{V{number}}}" for number in range(40)]
    done = deploy({"compose.yaml": WEB, ".env": "\n".join(["V0=" + "x" * 1000, *lines])})
    assert "the project is too large once its variables are filled in" in done.stderr


def test_services_and_volumes_have_their_own_options() -> None:
    compose = """
    services:
      web: {image: a, volumes: ["data:/d"], x-decube: {domains: ["${HOST}"], port: "${PORT}"}}
      admin: {image: a, profiles: [admin], x-decube: {domains: [admin.test]}}
    volumes: {data: {x-decube: {size: 20Gi, storage_class: nfs}}}
    """
    done = deploy({"compose.yaml": compose, ".env": "HOST=shop.test\nPORT=9000"})
    assert containers(done)["web"]["ports"] == [{"name": "http", "containerPort": 9000}]
    items = json.loads(done.stdout)["items"]
    assert [obj["metadata"]["name"] for obj in items if obj["kind"] == "Ingress"] == ["shop.test"]
    (claim,) = (obj["spec"] for obj in items if obj["kind"] == "PersistentVolumeClaim")
    assert (claim["resources"]["requests"]["storage"], claim["storageClassName"]) == ("20Gi", "nfs")


def test_a_lone_dockerfile_is_served_at_the_port_of_its_last_stage() -> None:
    dockerfile = "FROM a\r\nEXPOSE 1\r\nFROM b\r\nexpose 3000/tcp 9229\r\n"
    web = containers(deploy({"Dockerfile": dockerfile}, "--domain", "shop.example.com"))["web"]
    assert web["ports"] == [{"name": "http", "containerPort": 3000}]


def test_without_a_loader_the_error_says_what_to_install() -> None:
    Path("compose.yaml").write_text(WEB)
    cli = InnerCli({"PATH": "/absent"}, reason="it fails before it asks a server")
    assert "docker-compose-plugin" in cli("deploy").stderr


def test_every_key_of_the_specification_has_a_verdict() -> None:
    require("decube-compose")  # its build has downloaded the module
    module = "github.com/compose-spec/compose-go/v2"
    command = (require("go"), "list", "-m", "-f", "{{.Dir}}", module)
    directory = subprocess.check_output(command, cwd=ROOT / "tools/dist/go/compose", text=True)
    schema = json.loads(Path(directory.strip(), "schema/compose-spec.json").read_text())
    definitions = schema.get("$defs") or schema["definitions"]

    def missing(node: Json, parent: str) -> Iterator[str]:
        parts = [part for key in ("oneOf", "anyOf", "allOf") for part in node.get(key, ())]
        parts += [definitions[node["$ref"].rpartition("/")[2]]] if "$ref" in node else []
        for part in (*parts, node.get("items"), *node.get("patternProperties", {}).values()):
            yield from missing(part, parent) if part else ()
        for key, child in node.get("properties", {}).items():
            path = f"{parent}.{key}".lstrip(".")
            if (rule := rule_of(parent, key)) is None:
                yield path
            elif rule.verdict == "supported" and "loader" not in rule.note:
                yield from missing(child, path)

    # The loader moves these old forms to `name`.
    sections = ("networks", "volumes", "secrets", "configs")
    moved = {f"{section}.external.name" for section in sections}
    assert set(missing(schema, "")) == moved


@pytest.mark.parametrize(
    ("compose", "message"),
    [
        ("services: {web: {enviroment: {}}}", "key services.web.enviroment\n  did you mean `envi"),
        ("services: {a: {healthcheck: {intervall: 1s}}}", "intervall\n  did you mean `interval`?"),
        ("services: {a: {ports: [{target: 1, publish: 1}]}}", "did you mean `published`?"),
        ("service: {}", "unknown key service\n  did you mean `services`?"),
        ("services: {a: {zzz: 1}}", "unknown key services.a.zzz\n  check its spelling"),
        ("services: {a: {image: '${A:?}', user: '${A:?}'}}", "\n  set A in .env"),
    ],
)
def test_a_common_mistake_has_a_next_step(compose: str, message: str) -> None:
    """A misspelled key of a service was reported as "false schema"."""
    assert message in deploy({"compose.yaml": compose}).stderr


def test_a_directory_of_a_project_points_to_its_compose_file() -> None:
    """The Dockerfile of one service became a new application without a word."""
    Path("../compose.yaml").write_text(WEB)
    outer = Path.cwd().parent
    assert f"change to {outer}, which has a compose.yaml" in deploy({}).stderr
    assert f"--file {outer}/compose.yaml deploys" in deploy({"Dockerfile": "FROM a"}).stderr
    assert "compose.yaml" not in deploy({}, "--name", "own").stderr
