"""The HTTP API of the job runner Proctor, for its clients. `jobs.proctor_api` enables it."""
