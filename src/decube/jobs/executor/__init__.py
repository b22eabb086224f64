"""The executor: the worker process that runs jobs on any machine. It imports no server code.

    server <- HTTP -> executor <- Unix socket -> supervisor -> jobs

The executor long-polls the server for runs, reports their status, and uploads their logs. A
`JobRuntime` starts the jobs. All real runtimes do so through a *supervisor*, a separate process
that survives restarts and upgrades of the executor.
"""
