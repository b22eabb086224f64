"""Lists and reverts past changes of objects, from the store's revisions (design note 0034)."""
