"""The updater: a service of root that carries out this machine's part of a machine plan.

It trusts the cluster with a reboot, and with the return from a release that it has installed. All
code that it runs must be signed by a key in `/etc/decube/trusted-keys`, and not be older.
"""
