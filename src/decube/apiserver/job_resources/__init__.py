"""The read-only API group `jobs.decube.io`, in which kubectl sees jobs and runs."""
