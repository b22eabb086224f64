"""Proctor's HTTP API, for its clients. The setting `jobs.proctor_api` enables it."""
