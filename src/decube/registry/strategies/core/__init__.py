"""The strategies of the core group, `v1`."""
