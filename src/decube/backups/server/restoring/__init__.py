"""What a restore writes and holds back, and the scratch copies that prove a backup."""
