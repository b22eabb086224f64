"""Replaces the CAs and keys of a running cluster, in phases that the keyring stores.

Every server follows the phase and reports that (`follower`). The leader does the work of a phase,
and enters the next one once nothing depends on the present one (`leader`, `dependents`). Each step
reads its state anew, so a rotation continues after a failover.
"""
