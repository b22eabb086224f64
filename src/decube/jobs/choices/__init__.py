"""What the requester of a run chooses at its start, from what exists at that moment."""
