"""How the paths of scripts are saved, so that they follow a copied or moved project, and a link such as ``current``."""

import os
from pathlib import Path


def typed_directory(run_directory: Path | None) -> str:
    """Return the working directory as the shell names it, with its links.

    Links above a project that contains its run directory are resolved: such a project moves as a whole.
    """
    real, named = os.getcwd(), os.environ.get("PWD", "")
    if named != os.path.abspath(named) or os.path.realpath(named) != real:
        return real
    holds_cluster = run_directory is not None and Path(os.path.realpath(run_directory)).is_relative_to(real)
    return real if holds_cluster and not os.path.islink(named) else named


def typed_path(text: str, directory: str) -> Path:
    """Return the absolute form of a path that was typed in `directory`. After a link, ``..`` leads elsewhere."""
    return Path(os.path.abspath(text if ".." in Path(text).parts else os.path.join(directory, text)))


def saved_path(path: str, file: Path) -> str:
    """Return an absolute path as the configuration `file` should have it: relative if both are in one project.

    A project is the directory that has ``.zraft``, or else the working directory.
    """
    base = Path(os.path.abspath(file.parent))
    project = base.parent if base.name == ".zraft" else Path.cwd()
    is_inside = project != project.parent and base.is_relative_to(project) and Path(path).is_relative_to(project)
    if not is_inside or os.path.realpath(base) != str(base):
        return path
    relative = os.path.relpath(path, base)
    return relative if relative.startswith(".") else f"./{relative}"
