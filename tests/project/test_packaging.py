"""What users install is complete, and their type checkers see the public names."""

import ast
import importlib
import inspect
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

import pytest

from tests.support.distributions import build
from tests.support.manual import PAGES
from tests.support.sandbox import ROOT


def files(*patterns):
    found = (path for pattern in patterns for path in ROOT.glob(pattern))
    return {str(path.relative_to(ROOT)) for path in found if path.is_file() and "__pycache__" not in path.parts}


@pytest.fixture(scope="module")
def in_wheel(tmp_path_factory):
    with zipfile.ZipFile(build("wheel", tmp_path_factory.mktemp("wheel"))) as wheel:
        return {*wheel.namelist()}


@pytest.mark.processes
def test_wheel_has_the_pages_and_no_pictures(in_wheel):
    pages = {str(page.relative_to(ROOT)) for page in PAGES[1:]}
    reference = "zraft/docs/reference/configuration.yaml"
    assert {name for name in in_wheel if name.startswith("zraft/docs/")} == {*pages, reference}


@pytest.mark.processes
def test_wheel_has_each_module_and_is_marked_as_typed(in_wheel):
    """Without py.typed, mypy ignores the annotations of an installed package, as in kellyjonbrazil/jc#377."""
    assert not {"zraft/py.typed", *files("zraft/**/*.py", "zraft/**/*.pyi")} - in_wheel


@pytest.mark.processes
def test_source_archive_has_what_tests_and_ci_need(tmp_path):
    """Packagers run the tests from the archive, as in ICRAR/crc32c#53 and dask/dask#8499."""
    with tarfile.open(build("sdist", tmp_path)) as archive:
        packed = {name.partition("/")[2] for name in archive.getnames()}
    assert not files("tests/**/*", "scripts/*", "config/*", ".ci/*", "Procfile") - packed


def test_each_folder_with_modules_is_a_package():
    """Type checkers may not apply py.typed to a namespace package, as in seriaati/enka-py#212."""
    modules = files("zraft/**/*.py")
    assert not {str(Path(name).with_name("__init__.py")) for name in modules} - modules


@pytest.mark.parametrize("name", ["zraft", "zraft.client"])
def test_type_checkers_see_the_objects_that_programs_get(name):
    """A lazy name without a static import is `Any`. Exports went unseen in elastic/apm-agent-python#2197."""
    package = importlib.import_module(name)
    imports = [node for node in ast.walk(ast.parse(inspect.getsource(package))) if isinstance(node, ast.ImportFrom)]
    homes = {alias.name: node.module for node in imports for alias in node.names}
    for public in {*package.__all__} - {"__version__"}:
        assert getattr(package, public) is getattr(importlib.import_module(homes[public]), public), public


@pytest.mark.processes
def test_public_names_need_no_extra():
    """Documented names were missing from an installation in im-anishraj/arnio#2408."""
    extras = [
        "fastapi",
        "uvicorn",
        "cryptography",
        "google",
        "prometheus_client",
        "pydantic",
        "attrs",
        "pytest",
        "celery",
        "apscheduler",
        "limits",
    ]
    program = [f"import sys; sys.modules.update(dict.fromkeys({extras}))"]  # None makes an import fail.
    program += [f"from zraft{part} import *" for part in ("", ".client", ".errors", ".testing", ".contrib")]
    subprocess.run([sys.executable, "-c", "\n".join(program)], cwd=ROOT, check=True)
