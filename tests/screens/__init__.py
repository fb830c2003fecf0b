"""The main screens as transcripts, which a reviewer can read."""
