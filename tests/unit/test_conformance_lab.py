"""The lab selects exactly the specs that were asked for, and counts only those that passed."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest
from tools.conformance.machines import LabError
from tools.conformance.report import page, summary
from tools.conformance.runner import Result
from tools.conformance.schedule import plan_schedule
from tools.conformance.specs import focus_on, keep_listed
from tools.ginkgo import read_report


def test_a_spec_that_skips_itself_has_started_but_not_passed() -> None:
    def spec(text: str, state: str, **rest: object) -> dict[str, object]:
        names = {"ContainerHierarchyTexts": ["pods", ""], "LeafNodeText": text}
        return {"LeafNodeType": "It", "State": state, **names, **rest}

    reports = [
        spec("", "passed", LeafNodeType="BeforeSuite"),
        spec("run", "passed"),
        spec("need", "skipped", Failure={"Message": "three\n nodes"}),
        spec("hide", "skipped"),
    ]
    specs = read_report(json.dumps([{"SpecReports": reports}]).encode())
    assert [(spec.name, spec.is_started, spec.is_passed, spec.reason) for spec in specs] == [
        ("pods run", True, True, ""),
        ("pods need", True, False, "three nodes"),
        ("pods hide", False, False, ""),
    ]


def test_the_focus_matches_whole_names() -> None:
    focus = focus_on(["[sig-node] run (a)", "end"])
    names = ("[sig-node] run (a)", "[sig-node] run (a) twice", "s run a", "end", "no end")
    matches = [bool(re.search(focus, f"Kubernetes e2e suite {name}")) for name in names]
    assert matches == [True, False, False, True, False]


def test_a_list_needs_no_tags_and_has_no_unknown_specs() -> None:
    names = ["[sig-node] run [NodeConformance] [Conformance] [Serial]", "[sig-node] end"]
    assert keep_listed(names, ["[sig-node] run"]) == names[:1]
    with pytest.raises(LabError, match="walk"):
        keep_listed(names, ["[sig-node] run", "[sig-node] walk"])


def test_specs_that_wait_for_minutes_start_first_and_alone() -> None:
    quick = [f"run {number}" for number in range(50)]
    slow = ["wait [Slow]", "a pod should *not* be restarted"]
    serial = ["a [Serial]", "b [Disruptive]", "c [Serial] [Slow]"]
    schedule = plan_schedule([*quick, *slow, *serial], processes=4)
    assert schedule.serial == [serial[2:], serial[:2]]
    assert schedule.slow == [slow[:1], slow[1:]]
    assert len(schedule.others) == 2 * 4
    assert sorted(name for share in schedule.others for name in share) == sorted(quick)


def test_only_passed_specs_count() -> None:
    results = [
        Result("[sig-node] run", "passed", "", 1, Path("spec-1.log")),
        Result("[sig-node] need", "skipped", "three nodes", 1, Path("spec-2.log")),
        Result("[sig-apps] wait", "not run", "", 0, Path()),
    ]
    assert summary(results).splitlines() == [
        "skipped: [sig-node] need",
        "    three nodes",
        "    spec-2.log",
        "1 of 3 specs passed",
    ]
    assert "**1 of the 3**" in page(results)
    assert "except\nfor `orchestrator.address=172.30.0.10:6443`." in page(results)
    assert "| sig-apps | 1 | 0 |\n| sig-node | 2 | 1 |" in page(results)
    assert "[sig-node] need\n[sig-apps] wait\n" in page(results)
