"""Turns a Compose project into Kubernetes objects, and rolls them out.

`loader` and `files` read the user's machine. `translation` and the modules that it calls are pure.
`revisions`, `workload_state` and `rollout` use the Kubernetes API, with the rights of the user.
"""
