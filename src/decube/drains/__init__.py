"""The drain of a node: one for the command, the web page, retirements and reboots.

    client ── HTTP ──> rest ──> service ── a row ──> leader ──> steps ──> the Kubernetes API

Any server checks a request, and stores it as an operation. The leader runs its steps as the user
who asked. `kube.drain.selection` decides about each pod. See design note 0104.
"""
