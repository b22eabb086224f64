"""NetworkPolicy logic that the API server and the agents share."""
