"""A step runs once for each item of a list."""

from __future__ import annotations

import json
from typing import Any

import pytest
from tests.support.jobs.workflows import PlannedRun, step, workflow

from decube.jobs.definitions.step_items import parse_items
from decube.jobs.definitions.step_jobs import validate_passed_arguments
from decube.jobs.types import EnvVars, JobSpec, Parameter, StoredFile
from decube.kit.errors import Invalid

LISTED = {"step": "list", "value": "HOSTS"}


def over_output(text: str, *later: dict[str, Any], **loop: object) -> PlannedRun:
    steps = (step("list", outputs=["HOSTS"]), step("each", "list", for_each=LISTED | loop))
    flow = PlannedRun(workflow(*steps, *later))
    flow.end("list", outputs={"HOSTS": text})
    return flow


@pytest.mark.parametrize(
    ("text", "separator", "items"),
    [
        ("a b\n\n 01\n", "", ["a b", " 01"]),
        ("\N{BYTE ORDER MARK}a\r\nb\r\n", "", ["a", "b"]),
        (' ["a\\nb", 1.10, {"x": 1e3}, null]', "", ["a\nb", "1.10", '{"x": 1e3}', "null"]),
        ("eu, us,", ",", ["eu", "us"]),
        ("[::1]:80\n[::2]:80", "\n", ["[::1]:80", "[::2]:80"]),
        ("[]", "", []),
    ],
)
def test_items_are_read_as_they_were_written(text: str, separator: str, items: list[str]) -> None:
    assert parse_items("the list", text, separator) == items


def test_items_run_in_order_within_the_bound_and_stop_after_too_many_failures() -> None:
    undo = step("undo", "each", when="failure", for_each={"items_of": "each"})
    flow = over_output("e\nd\nc\nb\na", undo, parallel_max=2, failures_max=1, name="HOST")
    assert flow.active == ["each@e", "each@d"]
    assert flow.children["each@d"].spec.arguments == {"HOST": "d", "HOST_INDEX": "1"}
    assert not flow.children["each@d"].spec.executor
    flow.end("each@e", exit_code=1, executor="web1")
    assert flow.active == ["each@d", "each@c"]
    flow.end("each@d", exit_code=4)
    flow.end("each@c")
    assert flow.status("each").reason == "2 of 5 items failed (e: exit code 1)"
    assert flow.status("each").runs[4].reason == "too many items failed"
    assert flow.active == ["undo@e", "undo@d", "undo@c"]


def test_later_steps_take_the_values_and_files_of_all_items() -> None:
    inputs = [{"step": "each", "value": "SUM"}, {"step": "each", "file": "out"}]
    loop = step("each", for_each={"items": ["../a", "b"]}, outputs=["SUM"], results=["out"])
    flow = PlannedRun(
        workflow(
            loop,
            step("all", "each", inputs=inputs),
            step("same", "each", inputs=inputs, for_each={"items_of": "each"}),
            step("flat", "each", for_each={"step": "each", "value": "SUM"}),
        )
    )
    for item, value in (("b", "3"), ("../a", "01\n2")):
        files = (StoredFile("out", value[0] * 64, 1),)
        flow.end(f"each@{item}", outputs={"SUM": value}, files=files, executor="web1")
    gathered, paired = flow.children["all"].spec, flow.children["same@b"].spec
    assert list(json.loads(gathered.arguments["SUM"]).items()) == [("../a", "01\n2"), ("b", "3")]
    assert [file.path for file in gathered.inputs] == ["0/out", "1/out"]
    assert (paired.arguments["SUM"], [file.path for file in paired.inputs]) == ("3", ["out"])
    assert [entry.item for entry in flow.status("flat").runs] == ["01", "2", "3"]


def test_a_loop_without_items_succeeds() -> None:
    flow = over_output("", step("all", "each", inputs=[{"step": "each", "value": "SUM"}]))
    assert flow.states["each"] == "SUCCEEDED"
    assert flow.children["all"].spec.arguments == {"SUM": "{}"}


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("a\nb\na", "HOSTS of step list has the item 'a' twice"),
        ("[a, b]", "is not a JSON array"),
        ("[" * 20_000, "is not a JSON array"),
        ('["a", ""]', "item 2 of HOSTS of step list is empty"),
        ('["\\u0000"]', "has a character that no environment variable can have"),
        ("\n".join(map(str, range(501))), "has 501 items, at most 500"),
    ],
    ids=lambda text: text[:20],
)
def test_an_invalid_list_fails_the_step_before_any_item_starts(text: str, reason: str) -> None:
    flow = over_output(text)
    assert (flow.states["each"], list(flow.children)) == ("FAILED", ["list"])
    assert reason in flow.run.status.reason


def test_a_missing_list_is_not_an_empty_one() -> None:
    steps = (step("list", allow_failure=True), step("each", "list", for_each=LISTED))
    flow = PlannedRun(workflow(*steps))
    flow.end("list", exit_code=1)
    assert "step list produced no value HOSTS" in flow.run.status.reason


def test_a_list_in_a_parameter_is_validated_before_the_run_is_queued() -> None:
    loop = {"parameter": "regions", "separator": ",", "name": "region"}
    spec = workflow(
        step("each", job="deploy", for_each=loop), env_vars={"args": [{"name": "regions"}]}
    )
    deploy = JobSpec(command=("x",), env_vars=EnvVars(args=(Parameter("region", pattern=".."),)))
    flow = PlannedRun(spec, jobs={"deploy": deploy}, regions="eu,us")
    assert flow.children["each@us"].spec.arguments == {"region": "us"}
    for regions, message in (("eu,eu", "twice"), ("eu,mars", "must match")):
        with pytest.raises(Invalid, match=message):
            validate_passed_arguments(spec, flow.run.spec.step_jobs, {"regions": regions})


@pytest.mark.parametrize(("from_step", "active"), [("", ["b", "c"]), ("each", ["a", "b", "c"])])
def test_a_retry_keeps_the_items_that_succeeded(from_step: str, active: list[str]) -> None:
    spec = workflow(step("each", for_each={"items": ["a", "b", "c"]}))
    flow = PlannedRun(spec)
    flow.end("each@a", executor="web1")
    flow.end("each@b", "each@c", exit_code=1, executor="web1")
    retry = PlannedRun(spec, retry_of=flow, from_step=from_step)
    assert retry.active == [f"each@{item}" for item in active]
    assert not any(child.spec.executor for child in retry.children.values())
