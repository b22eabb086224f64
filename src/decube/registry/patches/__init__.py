"""The patch formats: JSON patch, JSON merge patch, strategic merge patch and server-side apply."""
