"""The supervisor: a small process that starts an executor's jobs and outlives the executor.

It is the parent of all jobs, spools their output, and writes their results to files. It stops the
jobs when the executor's lease expires, even if the executor was killed or hangs.

It imports only a few standard modules, so that it starts fast and stays small. A running supervisor
survives upgrades, so `protocol` and the files in `slots` must stay compatible between releases.
"""
