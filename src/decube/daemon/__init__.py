"""The server process of `decube up`: opens the store, builds the enabled parts, and runs them."""
