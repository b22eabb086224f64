"""Finds broken references and harmful policies, also while the objects still work."""
