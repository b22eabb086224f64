"""Turns a Compose project into Kubernetes objects, and rolls them out.

`loader` and `files` read the user's machine. `translation` and the modules that it calls are pure.
`accounts`, `objects`, `revisions` and `rollout` use the Kubernetes API, with the user's rights.
"""
