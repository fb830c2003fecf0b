"""Writes the scripts and programs that tests run."""

from pathlib import Path


def write_script(path: Path, commands: str = "") -> Path:
    """Write an executable shell script; return its path."""
    return write_program(path, f"#!/bin/sh\n{commands}\n")


def write_program(path: Path, text: str) -> Path:
    """Write an executable file with exactly this text; return its path."""
    path.write_text(text)
    path.chmod(0o755)
    return path
