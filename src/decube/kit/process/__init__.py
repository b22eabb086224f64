"""The operating system process: memory, signals, subprocesses and the data directory lock."""
