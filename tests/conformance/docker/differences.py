"""Compares the observations of both sides, and allows only what the manual lists.

`ALLOWED` and `NOT_OBSERVED` have the rows of docs/reference/docker-differences.md, by subject.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from tests.conformance.docker.projects import Service

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.conformance.docker.observations import Observation
    from tests.conformance.docker.projects import Project

_FILE_FACT: Final = "(?:content|mode|owner)"
_ULIMIT_KEYS: Final = {"core file size": "core", "open files": "nofile", "processes": "nproc"}


@dataclass(frozen=True)
class Difference:
    """A fact that differs after a step. A side that lacks it has None."""

    step: str
    service: Service
    fact: str
    docker: str | None
    decube: str | None
    seen_under_docker: Observation

    def __str__(self) -> str:
        return f"{self.service.name}: {self.fact}: Docker {self.docker!r}, DeCube {self.decube!r}"

    def is_about(self, pattern: str) -> bool:
        return bool(re.fullmatch(pattern, self.fact))

    @property
    def path(self) -> str:
        """The path of a fact about a file."""
        return self.fact.partition(" ")[2]

    @property
    def is_on_both_sides(self) -> bool:
        return self.docker is not None and self.decube is not None

    @property
    def is_one_more(self) -> bool:
        """Whether an event that Docker had too has happened once more on DeCube."""
        return self.docker is not None and self.decube == str(int(self.docker) + 1)


def unlisted_differences(
    project: Project, step: str, docker: Observation, decube: Observation
) -> list[Difference]:
    """Return the differences that no row of the manual allows."""
    services = {service.name: service for service in project.services}
    found = (
        Difference(step, services.get(name, Service(name, {})), fact, theirs, ours, docker)
        for name, fact in sorted(docker | decube)
        if (theirs := docker.get((name, fact))) != (ours := decube.get((name, fact)))
        if not (step == "reboot" and fact.startswith("started before"))  # Neither has an order.
    )
    return [item for item in found if not any(allows(item) for allows in ALLOWED.values())]


def _job_runs_less_often(item: Difference) -> bool:
    is_skipped = item.is_about("event (start|completion)") and item.decube is None
    return item.step == "change" and item.service.is_job and is_skipped


def _is_replaced(item: Difference) -> bool:
    if item.step != "change" or not item.is_about("event .*"):
        return False
    if item.is_on_both_sides:  # Docker stops only the replica that is no longer needed.
        is_alone = item.service.may_be_replaced and item.service.replicas == 1
        return is_alone and item.is_about("event signal .*") and item.is_one_more
    if item.docker is None:
        return item.service.may_be_replaced
    return item.service.has_left_network


def _starts_one_more(item: Difference) -> bool:
    is_event = item.step == "change" and item.is_about("event .*")
    return is_event and item.service.has_more_replicas and item.is_one_more


def _has_new_container(item: Difference) -> bool:
    if item.step == "restart":
        return item.is_about("started before .*") and item.docker is None
    is_earlier_mark = item.is_about(f"{_FILE_FACT} /(scratch|memory|dev/shm)/.*@up")
    service = item.service
    may_differ = service.may_be_replaced if item.decube is None else service.has_left_network
    return item.step in ("change", "crash") and is_earlier_mark and may_differ


def _hook_runs_more_often(item: Difference) -> bool:
    steps = {
        "event hook post_start": ("crash", "reboot"),
        "event hook pre_stop": ("change", "restart"),
    }
    return item.step in steps.get(item.fact, ()) and item.docker is None


def _has_hidden_words(item: Difference) -> bool:
    return item.is_about(r"variable COMPOSE_VALUE_\d+") and item.docker is None


def _has_other_owner(item: Difference) -> bool:
    return item.is_about("owner /(written|settings)[^@]*") and item.is_on_both_sides


def _is_readable(item: Difference) -> bool:
    is_widened = (item.docker, item.decube) == ("-rw-------", "-rw-r--r--")
    is_read = "permission denied" in (item.docker or "")
    is_of_mount = item.is_about("(mode|content) /settings/secret.txt")
    return is_of_mount and (is_widened or is_read)


def _is_read_only_secret(item: Difference) -> bool:
    change = (item.docker, item.decube)
    return item.path in item.service.secrets and change in (
        ("-rw-r--r--", "-r--r--r--"),
        ("false", "true"),
    )


def _is_writable_volume(item: Difference) -> bool:
    is_of_root = item.seen_under_docker.get((item.service.name, f"owner {item.path}")) == "0:0"
    is_widened = (item.docker, item.decube) == ("drwxr-xr-x", "drwxrwxrwx")
    return item.is_about("mode /(data|shared|written)") and is_of_root and is_widened


def _may_have_programs(item: Difference) -> bool:
    return item.is_about("noexec .*") and item.decube == "false"


def _has_size_of_limit(item: Difference) -> bool:
    limit = item.seen_under_docker.get((item.service.name, "limit of memory"))
    return item.is_about("memory .*") and (item.docker, item.decube) == ("over 1 GiB", limit)


def _keeps_unnamed_volume(item: Difference) -> bool:
    is_unnamed = item.service.image == "volume" or "/data" in item.service.model.get("volumes", ())
    is_mark = item.is_about(f"{_FILE_FACT} /data/.*@.*") and item.docker is None
    return item.step == "up again" and is_unnamed and is_mark


def _has_other_host_name(item: Difference) -> bool:
    if not item.is_about("host name|variable HOSTNAME") or not item.is_on_both_sides:
        return False
    stated = item.service.model.get("hostname")
    return item.decube == stated.replace("_", "-") if stated else not item.service.is_on_host


def _has_default_ulimit(item: Difference) -> bool:
    stated = item.service.model.get("ulimits", {})
    return item.is_about("ulimit .*") and _ULIMIT_KEYS.get(item.path) not in stated


def _asks_cluster_first(item: Difference) -> bool:
    is_answered = item.fact == "reaches outside.test" and item.decube == "outside"
    return "dns" in item.service.model and is_answered


def _is_not_on_loopback(item: Difference) -> bool:
    return item.is_about(r"(tcp|udp) \d+ on loopback") and item.decube == "no connection"


def _resolves_more_names(item: Difference) -> bool:
    if not item.is_about("reaches .*") or item.docker != "no address" or "outside" in item.fact:
        return False
    # Nothing responds, or only a service that it reaches under Docker too.
    peer = f"reaches the address of {(item.decube or '').partition('/')[2]}"
    return item.decube in (
        "no connection",
        item.seen_under_docker.get((item.service.name, peer), ""),
    )


ALLOWED: Final[dict[str, Callable[[Difference], bool]]] = {
    "a service that another one awaits with `service_completed_successfully`, or a "
    "`replicated-job`": _job_runs_less_often,
    "what a deployment replaces": _is_replaced,
    "a change of a service that also adds replicas": _starts_one_more,
    "a restart by a command, or by `restart: true` of a dependency": _has_new_container,
    "`post_start`, `pre_stop`": _hook_runs_more_often,
    "a variable in a command, a hook or a health check": _has_hidden_words,
    "the owner of mounted files": _has_other_owner,
    "the mode of read-only files and configuration, without `user`": _is_readable,
    "a secret or a config": _is_read_only_secret,
    "a new volume that gets no files of the image": _is_writable_volume,
    "`tmpfs` and `/dev/shm`": _may_have_programs,
    "a `tmpfs` without a size, in a service with a memory limit": _has_size_of_limit,
    "a volume without a name after `down`, or `decube apps remove`": _keeps_unnamed_volume,
    "a published port on the machine's loopback": _is_not_on_loopback,
    "a port only for `127.0.0.1`, or without a published number": _is_not_on_loopback,
    "the host name": _has_other_host_name,
    "`ulimits` that the file does not set": _has_default_ulimit,
    "`dns`": _asks_cluster_first,
    "a name from another network of the project, or from another service's `links`": (
        _resolves_more_names
    ),
}
_NO_FAILURES: Final = "no generated service fails"
NOT_OBSERVED: Final = {
    'a service without `restart`, or with `"no"` or `on-failure:N`': (
        "the test starts Docker's container by hand, so DeCube's must come back"
    ),
    "exit code 0 of a service with a domain, a published port or `mode: global`, or that is "
    "awaited as healthy": _NO_FAILURES,
    "a health check that never passes, or a service's only port that never opens": _NO_FAILURES,
    "`depends_on` with `service_started`": "no time is compared",
    "a variable that is missing or differs on your machine": "`--variables local` is given",
    "a bind mount of the project": "a probe sees the same files, and nothing looks at the laptop",
    "a missing directory outside the project, mounted for writing": "a probe cannot tell",
    "the address of a name": "the service that responds is compared, and not its address",
    "joining a project's own network, such as `shop_default`": "shared networks are `external`",
}
"""The other rows, each with the reason why no fact shows it."""
