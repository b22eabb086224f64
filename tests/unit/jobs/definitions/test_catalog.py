"""The search for the jobs that a changed definition affects."""

lazy from pathlib import Path

from tests.support.access.keyring import keyring_of
from tests.support.jobs.workflows import step, workflow
from tests.support.store.round_trips import counting_round_trips

from decube.jobs.definitions.catalog import JobCatalog
from decube.jobs.definitions.secrets import SecretCipher, SecretService
from decube.jobs.definitions.service import DefinitionService
from decube.jobs.types import JobSpec
from decube.objects.codec import UnreadableRows


async def test_jobs_without_steps_are_read_in_batches(tmp_path: Path) -> None:
    """Publishing a job read each scheduled job with a request of its own."""
    async with counting_round_trips() as store:
        jobs = DefinitionService(store, UnreadableRows())
        secrets = SecretService(store, SecretCipher(keyring_of(store, tmp_path)), UnreadableRows())
        for name in ("a", "b"):
            await jobs.create(name, JobSpec(command=("true",)), {})
        await jobs.create("flow", workflow(step("one", job="a")), {})
        names = ["a", "b", "flow", *(f"gone-{number}" for number in range(190))]
        with store.at_most(4):
            assert await JobCatalog(jobs, secrets).jobs_reaching("a", names) == {"a", "flow"}
