"""Background maintenance of the store: history compaction, alarms, object counts."""
