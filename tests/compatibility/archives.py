"""Archives of projects: a run directory that a release has left, with the files around it.

A release saves some absolute paths. In an archive, `PROJECT` stands for the project's directory, so it opens anywhere.
"""

import io
import lzma
import tarfile
from pathlib import Path

from tests.compatibility.released_versions import unpack_data

HERE = Path(__file__).parent
PROJECT = b"@PROJECT@"
RELEASE = b"@RELEASE@"
"""Stands for the directory of the release, whose bundled hooks are named in old events."""
_TEXTS = {".yaml", ".json", ".jsonl", ".lock"}
"""The suffixes of the files in which a path can be replaced. Logs and snapshots have checksums."""
_LEFT_OUT = {"log", "run", "__pycache__"}
"""The nodes' messages, their sockets, and compiled modules."""


def version_of(archive: Path) -> tuple[int, ...]:
    """Return the version at the end of an archive's name."""
    return tuple(map(int, archive.name.removesuffix(".tar.xz").rpartition("-")[2].split(".")))


def pack_project(project: Path, release: Path, archive: Path) -> None:
    """Write a new archive of a project whose cluster has stopped. `release` is the directory of the code that it ran."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as files:
        for path in sorted(project.rglob("*")):
            name = path.relative_to(project)
            if _LEFT_OUT.isdisjoint(name.parts):
                member = files.gettarinfo(path, str(name))
                member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
                content = _without_paths(path, project, release) if path.is_file() else b""
                member.size = len(content)
                files.addfile(member, io.BytesIO(content))
    with archive.open("xb") as file:
        file.write(lzma.compress(packed.getvalue()))


def unpack_project(archive: Path, project: Path) -> None:
    """Put the files of an archive into `project`, as if the release had run there."""
    unpack_data(archive, project)
    for path in project.rglob("*"):
        if path.suffix in _TEXTS:
            path.write_bytes(path.read_bytes().replace(PROJECT, bytes(project)))


def _without_paths(file: Path, project: Path, release: Path) -> bytes:
    content = file.read_bytes()
    if file.suffix in _TEXTS:
        content = content.replace(bytes(project), PROJECT).replace(bytes(release), RELEASE)
    for directory in (project, release):
        assert bytes(directory) not in content, f"{file} names {directory}"
    return content
