"""The leader's deployments and rollbacks of applications (design note 0110).

`rest`, `service` and `submission` check and store a request on any server. `leader` rolls it out as
its user, under `lock`, and `reports` collects what the command shows.
"""
