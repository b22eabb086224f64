"""The rules of the kinds in the core group `v1`."""
