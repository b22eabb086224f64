"""What only the web page needs: its files, its sign-in, and a stream of changes."""
