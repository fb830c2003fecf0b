"""Singleton, once, semaphore, TTLs, the cached dict, the plugin of pytest, and the recipes."""
