"""The logs of runs: appended by executors, stored in files or a bucket, and followed by users."""
