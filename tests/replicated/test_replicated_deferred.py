"""Classes whose annotations and imports Python evaluates only when they are used."""

import importlib
import subprocess
import sys

import pytest

import zraft.testing
from zraft.errors import ConfigError
from zraft.machines.replicated.adapter import Adapter

HEAD = "import builtins, dataclasses, datetime, typing, uuid, attrs, msgspec, zraft\nfrom datetime import date\n"
LIST = """
class Own(zraft.Replicated):
    items: {field} = []

    @zraft.query
    def list(self) -> {result}:
        return self.items
"""
ENTRIES = """
class Own(zraft.Replicated):
    entries: list[Entry] = []

    @zraft.query
    def count(self) -> int:
        return len(self.entries)
"""
MODEL = "import pydantic\nclass Entry(pydantic.BaseModel):\n"
RECORDS = "import dataclasses\n@dataclasses.dataclass\nclass Order:\n    price: int\n"
SHOP = """
lazy from zr_records import Order
lazy import zr_not_installed

class Own(zraft.Replicated):
    things: dict[str, typing.Any] = {}
"""
STAMPS = """
lazy from uuid import uuid4

@dataclasses.dataclass
class Note:
    id: str = dataclasses.field(default_factory=lambda: str(uuid4()))

class Own(zraft.Replicated):
    notes: list[Note] = []

    @zraft.command
    def add(self) -> None:
        self.notes.append(Note())
"""


@pytest.fixture
def load(tmp_path, monkeypatch):
    """Import the class Own from a source, as a new process would."""
    monkeypatch.syspath_prepend(tmp_path)
    (tmp_path / "zr_records.py").write_text(RECORDS)
    (tmp_path / "zr_more.py").write_text("from zr_records import Order\nclass Rush(Order): ...\n")

    def load(source):
        sys.modules.pop("zr_deferred", None)
        (tmp_path / "zr_deferred.py").write_text(HEAD + source)
        importlib.invalidate_caches()
        return importlib.import_module("zr_deferred").Own

    yield load
    for name in ("zr_deferred", "zr_records", "zr_more"):
        sys.modules.pop(name, None)


@pytest.mark.parametrize(
    ("field", "result"), [("list[str]", "builtins.list[str]"), ("builtins.list[str]", "list[str]"), ("list[str]",) * 2]
)
def test_method_that_hides_a_type_is_named_once_with_the_fix(load, field, result):
    with pytest.raises(ConfigError) as raised:
        zraft.testing.machine(load(LIST.format(field=field, result=result)))
    assert str(raised.value).endswith(
        "Own.list hides the other list in the annotations of its class; write builtins.list there"
    )


def test_hidden_type_of_a_base_class_is_named(load):
    source = "class Base(zraft.Replicated):\n    day: date | None = None\n    @property\n    def date(self): ...\n"
    with pytest.raises(ConfigError, match="Base.date hides the other date .* import that under another name"):
        zraft.testing.machine(load(source + "class Own(Base): ..."))


@pytest.mark.parametrize("result", ["builtins.list[str]", "'list[str]'"])
def test_method_may_have_the_name_of_a_type(load, result):
    assert zraft.testing.machine(load(LIST.format(field="builtins.list[str]", result=result))).list() == []


@pytest.mark.parametrize(
    ("record", "name"),
    [
        ("class Entry(msgspec.Struct):\n    date: date", "date"),
        ("class Entry(msgspec.Struct):\n    uuid: uuid.UUID", "uuid"),
        ("@dataclasses.dataclass\nclass Entry:\n    start: typing.Optional[date]\n    date: str | None = None", "date"),
        (MODEL + "    start: typing.Optional[date] = None\n    date: str | None = None", "date"),
        (MODEL + "    start: date\n    date: str = 'today'", "date"),
        ("@dataclasses.dataclass\nclass Entry:\n    date: date = 'today'", "date"),
        ("class Entry(msgspec.Struct):\n    date: typing.Annotated[date, lambda day: day]", "date"),
    ],
)
def test_field_of_a_record_that_hides_a_type_is_named(load, record, name):
    with pytest.raises(ConfigError, match=f"Own.entries: .*Entry.{name} hides the other {name}"):
        zraft.testing.machine(load(record + ENTRIES))


@pytest.mark.parametrize(
    "record",
    [
        "@dataclasses.dataclass\nclass Entry:\n    date: date",
        "@dataclasses.dataclass(slots=True)\nclass Entry:\n    date: date",
        "@attrs.define\nclass Entry:\n    date: date",
        "class Entry(msgspec.Struct):\n    date: datetime.date",
        "class Entry(msgspec.Struct):\n    date: 'date'",
        "class Entry(msgspec.Struct):\n    date: typing.Literal['date', \"the date's\"]",
        "class Entry(msgspec.Struct):\n    date: typing.Annotated[int, dict(date=1)]",
        "class Entry(msgspec.Struct):\n    date: typing.Annotated[int, msgspec.Meta(title=f'since {datetime.MINYEAR}')]",
        MODEL + "    date: typing.Annotated[date, pydantic.Field(default=date.min)]",
        MODEL + "    date: date\n    end: date | None = None",
        MODEL + "    date: str = ''\nclass Entry(Entry):\n    end: date | None = None",
        "class Entry(msgspec.Struct):\n    date = date | None\n    day: date",
        "class Entry(msgspec.Struct):\n    MOST = 9\n    size: typing.Annotated[int, msgspec.Meta(le=MOST)]",
    ],
)
def test_name_within_a_record_that_hides_no_type_is_accepted(load, record):
    assert zraft.testing.machine(load(record + ENTRIES)).count() == 0


def test_subclass_of_a_lazy_import_is_known(load):
    source = "from zr_records import Order as Entry\nlazy from zr_more import Rush\n"
    schema = Adapter(load(source + ENTRIES)).schema
    assert [name for name in (*schema.names, *schema.extras) if "Rush" in name]


def test_record_of_a_lazy_import_keeps_its_class_at_a_restart(load):
    node = Adapter(load(SHOP))
    node.state.things["a"] = order = sys.modules["zr_deferred"].Order(3)
    (restarted := Adapter(load(SHOP))).restore(list(node.snapshot()))
    assert restarted.state.things == {"a": order}


def test_default_that_varies_is_found_behind_a_lazy_import(load):
    with pytest.raises(ConfigError, match="Note.id"):
        zraft.testing.machine(load(STAMPS))


@pytest.mark.medium
def test_limits_on_dates_hold_after_freezegun_has_carried_out_the_lazy_imports(tmp_path):
    program = """
import datetime, freezegun, typing, zraft
for _ in range(3):  # Each time finds the lazy imports of the modules that the time before has loaded.
    with freezegun.freeze_time("2030-01-01"):
        pass
import pydantic, pytest

class Diary(zraft.Replicated):
    @zraft.command
    def add(self, day: typing.Annotated[datetime.date, pydantic.Field(gt=datetime.date(2020, 1, 1))]) -> None: ...

    @zraft.command
    def echo(self, at: pydantic.AwareDatetime) -> pydantic.AwareDatetime:
        return at

diary, now = zraft.testing.machine(Diary), datetime.datetime.now(datetime.UTC)
assert diary.echo(now) == now
diary.add(datetime.date(2021, 1, 1))
with pytest.raises(TypeError, match="greater than"):
    diary.add(datetime.date(2019, 1, 1))
"""
    subprocess.run([sys.executable, "-c", program], check=True, cwd=tmp_path)
