"""What is special about each kind: defaults, checks, and fields that cannot change."""
