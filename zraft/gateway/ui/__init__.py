"""The live page: its files, its stream of events, and the routes that only the page uses."""
