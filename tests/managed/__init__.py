"""Tests of `zraft.managed`, and of `--managed` in the configuration."""
