"""Joins the copies of backups (`backups/copies`) with snapshots, images and retirements."""
