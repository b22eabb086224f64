"""The guard: a small process that starts the jobs of an executor and outlives it.

It is the parent of all jobs, reads their output, and writes what became of them to files. It stops
jobs when the executor's lease ends, also if the executor was killed or does not run.

The guard imports a few modules of the standard library only, so that it starts fast and stays
small. `messages` has what it and the executor say to each other.
"""
