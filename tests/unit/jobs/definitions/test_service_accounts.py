"""How jobs name ServiceAccounts, and what keeps older servers away from them."""

from __future__ import annotations

import json

import pytest

from decube.jobs.definitions.service import JOBS
from decube.jobs.definitions.service_accounts import validate_accounts
from decube.jobs.runs.storage import FINISHED_RUNS, RUNS
from decube.jobs.runs.types import Run, RunSpec
from decube.jobs.types import EnvVars, Job, JobSpec, Parameter, Step, Task
from decube.kit.errors import Invalid
from decube.model.metadata import ObjectMeta
from decube.model.names import Name
from decube.objects.codec import Codec, UnreadableRows


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        (JobSpec(service_account="bank/teller"), "can use only the accounts of shop"),
        (JobSpec(service_account="a:b"), "DNS-1123"),
        (JobSpec(steps=(Step("a", job="other", service_account="a"),)), "job other has its own"),
        (
            JobSpec(service_account="a", env_vars=EnvVars(args=(Parameter("KUBECONFIG"),))),
            "KUBECONFIG is reserved",
        ),
    ],
)
def test_invalid_uses_are_rejected(spec: JobSpec, message: str) -> None:
    with pytest.raises(Invalid, match=message):
        validate_accounts("shop/deploy", spec)


def test_servers_that_would_ignore_an_account_cannot_read_its_jobs_and_runs() -> None:
    metadata, unreadable = ObjectMeta(name=Name("1")), UnreadableRows()
    step = Step("a", command=("true",), service_account="shop/a")
    run = Run(metadata, RunSpec(job="a", task=Task(service_account="shop/a")))
    for stored in (
        Codec(JOBS, unreadable).encode(Job(metadata, JobSpec(service_account="shop/a"))),
        Codec(JOBS, unreadable).encode(Job(metadata, JobSpec(steps=(step,)))),
        *(Codec(kind, unreadable).encode(run) for kind in (RUNS, FINISHED_RUNS)),
    ):
        assert "upgrade this server" in json.loads(stored)["metadata"]["namespace"]
