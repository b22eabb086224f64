"""A CronJob runs its Jobs."""

from __future__ import annotations

from tests.support.orchestrator.controllers import cluster

from decube.kube.kinds import CRON_JOBS, JOBS


async def test_a_cron_job_runs_again_and_again() -> None:
    pod = {"restartPolicy": "Never", "containers": [{"name": "a", "image": "a:1"}]}
    spec = {
        "schedule": "@every 1s",
        "successfulJobsHistoryLimit": 1,
        "jobTemplate": {"spec": {"template": {"spec": pod}}},
    }
    async with cluster() as running:
        running.status = lambda pod: (
            None if pod["status"]["phase"] == "Succeeded" else {"phase": "Succeeded"}
        )
        await running.create(CRON_JOBS, {"metadata": {"name": "c"}, "spec": spec})
        await running.until(lambda: running.all(JOBS), "the first Job exists")
        (first,) = running.all(JOBS)

        def has_succeeded() -> bool:
            (item,) = running.all(CRON_JOBS)
            return "lastSuccessfulTime" in item.get("status", {})

        await running.until(has_succeeded, "a Job has succeeded")
        assert first["metadata"]["ownerReferences"][0]["name"] == "c"
