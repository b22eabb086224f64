"""The rules of published jobs."""

from __future__ import annotations

from functools import partial
from typing import Any

import msgspec
import pytest
from tests.support.cost import cpu_ratio

from decube.access.users import ADMINISTRATORS, AUTHENTICATED, User
from decube.jobs.definitions.validation import may_run, parameters_weight, validate_job
from decube.jobs.types import Job, JobSpec
from decube.kit.errors import Invalid
from decube.kit.offload import LARGE
from decube.model.metadata import ObjectMeta
from decube.model.names import Name


def job(name: str = "hello", **fields: Any) -> Job:  # noqa: ANN401 - as in a file
    spec = msgspec.convert({"command": ["true"], **fields}, JobSpec)
    return Job(ObjectMeta(name=Name(name)), spec)


def args(**fields: Any) -> dict[str, Any]:  # noqa: ANN401 - as in a file
    return {"args": [{"name": "p", **fields}]}


def test_names_of_octavius_are_valid() -> None:
    for name in ("hello-friend", "Restart_DB.v2", "a", "0"):
        validate_job(job(name))


@pytest.mark.parametrize("name", ["", "a/b/c", "/b", "a/", "-a", "a b", "..", "a$b", "é", "a" * 64])
def test_names_need_no_quotes(name: str) -> None:
    with pytest.raises(Invalid) as rejected:
        validate_job(job(name))
    assert rejected.value.field == "name"


@pytest.mark.parametrize(
    ("field", "fields"),
    [
        ("image_name", {"command": []}),
        ("image_name", {"image_name": "--privileged"}),
        ("command", {"command": ["a\0"]}),
        ("priority", {"priority": 101}),
        ("memory_bytes", {"memory_bytes": 2**63}),
        ("cpus", {"cpus": 1e14}),
        ("timeout_seconds", {"timeout_seconds": -1}),
        ("cpus", {"cpus": float("inf")}),
        ("retries.delay_seconds", {"retries": {"delay_seconds": 10**12}}),
        ("retries.exit_codes", {"retries": {"exit_codes": [0]}}),
        ("authorized_groups", {"authorized_groups": [""]}),
        ("env_vars.args", {"env_vars": {"args": [{"name": "a-b"}]}}),
        ("env_vars.args", {"env_vars": {"args": [{"name": "JOB_NAME"}]}}),
        ("env_vars.secrets", {"env_vars": {"secrets": [{"name": "DECUBE_TOKEN"}]}}),
        ("env_vars", {"env_vars": {"secrets": [{"name": "p"}], **args()}}),
        ("env_vars.args.p.pattern", {"env_vars": args(pattern="(")}),
        ("env_vars.args.p.pattern", {"env_vars": args(pattern=r"(a)\1")}),
        ("env_vars.args.p.default", {"env_vars": args(pattern="a", default="b")}),
        ("env_vars.args.p.default", {"env_vars": args(secret=True, default="b")}),
        ("env_vars.args.p.choices", {"env_vars": args(type="integer", choices=["a"])}),
    ],
    ids=str,
)
def test_a_wrong_field_is_named(field: str, fields: dict[str, Any]) -> None:
    with pytest.raises(Invalid) as rejected:
        validate_job(job(**fields))
    assert rejected.value.field == field


@pytest.mark.parametrize(
    ("limits", "reason"),
    [
        ({"database": 0}, "must be at least 1"),
        ({"databse": 1}, "not in the labels of the job"),
        ({str(number): 1 for number in range(11)}, "more than 10"),
    ],
)
def test_a_limit_that_could_not_work_is_rejected(limits: dict[str, int], reason: str) -> None:
    """Runs waited forever, ran without the limit, or could never be written."""
    limited = job(max_running_by_label=limits)
    labels = dict.fromkeys(("database", *map(str, range(11))), "a")
    metadata = msgspec.structs.replace(limited.metadata, labels=labels)
    with pytest.raises(Invalid, match=reason):
        validate_job(msgspec.structs.replace(limited, metadata=metadata))


def test_a_member_of_one_group_may_run_a_job() -> None:
    def user(*groups: str) -> User:
        return User(name="ada", groups=(*groups, AUTHENTICATED), method="token")

    limited = job(authorized_groups=["web", "ops"])
    assert may_run(limited, user("ops"))
    assert may_run(limited, user(ADMINISTRATORS))
    assert not may_run(limited, user("sales"))
    assert may_run(job(), user())


async def test_choices_are_checked_in_linear_time() -> None:
    """Each choice was searched among all choices."""

    async def check(size: int) -> None:
        validate_job(job(env_vars=args(choices=[f"c{number:06}" for number in range(size)])))

    assert await cpu_ratio(partial(check, 1000), partial(check, 10_000), expected_below=25) < 25


def test_compiling_a_pattern_leaves_the_loop_once() -> None:
    """The patterns of one job blocked it for seconds."""
    published = job(env_vars=args(pattern="first-use-[0-9]+", default="first-use-1"))
    assert parameters_weight(published.spec) >= LARGE
    validate_job(published)
    assert parameters_weight(published.spec) < LARGE
