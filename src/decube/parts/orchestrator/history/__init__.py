"""Timelines of objects from the store's revisions, and reverts (design note 0034)."""
