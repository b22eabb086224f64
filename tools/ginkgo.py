"""Reads the JSON reports of Ginkgo, the framework of Kubernetes' test suites."""

from __future__ import annotations

import msgspec


class Failure(msgspec.Struct, rename="pascal"):
    """Why a spec failed, or skipped itself."""

    message: str = ""


class Spec(msgspec.Struct, rename="pascal"):
    """A spec in a report. `run_time` is in nanoseconds."""

    leaf_node_type: str
    leaf_node_text: str
    state: str
    container_hierarchy_texts: list[str] | None = None
    run_time: int = 0
    failure: Failure = msgspec.field(default_factory=Failure)
    captured_ginkgo_writer_output: str = ""

    @property
    def name(self) -> str:
        """The full name, with tags such as `[Serial]`."""
        return " ".join(
            filter(None, (*(self.container_hierarchy_texts or ()), self.leaf_node_text))
        )

    @property
    def is_passed(self) -> bool:
        """Whether it ran and passed. A skipped spec has not passed."""
        return self.state == "passed"

    @property
    def is_skipped(self) -> bool:
        """Whether it was not selected, or has skipped itself."""
        return self.state in ("pending", "skipped")

    @property
    def is_started(self) -> bool:
        """Whether it began to run, even if it then skipped itself."""
        return not self.is_skipped or bool(self.failure.message)

    @property
    def reason(self) -> str:
        """Why it did not pass, in one line."""
        return " ".join(self.failure.message.split())


class _Suite(msgspec.Struct, rename="pascal"):
    spec_reports: list[Spec] | None = None


def read_report(report: bytes) -> list[Spec]:
    """Return the specs of a JSON report, without the suite's setup and teardown."""
    suites = msgspec.json.decode(report, type=list[_Suite])
    specs = (spec for suite in suites for spec in suite.spec_reports or ())
    return [spec for spec in specs if spec.leaf_node_type == "It"]
