"""The outputs and files of runs: their storage, retention, and passing between runs."""
