"""Shell completion: the scripts, and the names and ids that they ask for."""
