"""Secrets of jobs: encrypted in the store, with keys of the keyring."""
