"""The files that `zraft kv import` reads. The samples are what etcdctl 3.4 and Consul 1.7 have written."""

import io
import json
import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zraft.cli.kv import formats
from zraft.cli.kv.formats import Contents, Format
from zraft.config.schema import Limits
from zraft.errors import ConfigError
from zraft.machines.kv.commands import KeyValue

HEADER = '"header":{"cluster_id":10101560796677756362,"member_id":10221683743416816908,"revision":5,"raft_term":2}'
ETCD = (
    f'{{{HEADER},"kvs":[{{"key":"YQ==","create_revision":2,"mod_revision":2,"version":1,"value":"MQ=="}},'
    '{"key":"Yv8=","create_revision":4,"mod_revision":4,"version":1,"value":"/wA="},'
    '{"key":"ZQ==","create_revision":3,"mod_revision":3,"version":1},'
    '{"key":"bA==","create_revision":5,"mod_revision":5,"version":1,"value":"eA==","lease":1516766061239913481}],'
    '"count":4}\n'
)
KEYS_ONLY = f'{{{HEADER},"kvs":[{{"key":"YQ==","create_revision":2,"mod_revision":2,"version":1}}],"count":1}}\n'
CONSUL = """[
\t{
\t\t"key": "dir/",
\t\t"flags": 0,
\t\t"value": ""
\t},
\t{
\t\t"key": "dir/é\\u003c",
\t\t"flags": 18446744073709551615,
\t\t"value": "/wA="
\t}
]
"""
ZRAFT = "".join(formats.exported([KeyValue(b"a", b"MQ==", 2, 2, 1), KeyValue(b"\xff", "é".encode(), 3, 3, 1, 31)]))
SAMPLES = {
    ETCD: Contents(Format.ETCD, {b"a": b"1", b"b\xff": b"\xff\0", b"e": b"", b"l": b"x"}, {b"l"}, 0),
    CONSUL: Contents(Format.CONSUL, {b"dir/": b"", "dir/é<".encode(): b"\xff\0"}, set(), 1),
    ZRAFT: Contents(Format.ZRAFT, {b"a": b"MQ==", b"\xff": "é".encode()}, {b"\xff"}, 0),
}
each_sample = pytest.mark.parametrize("text", SAMPLES, ids=[each.format for each in SAMPLES.values()])


def read(text: str | bytes, named: Format | None = None, **limits: int) -> Contents:
    return formats.read(io.BytesIO(text.encode() if isinstance(text, str) else text), Limits(**limits), named)


@given(st.dictionaries(st.binary(min_size=1) | st.text(min_size=1).map(str.encode), st.binary()))
@pytest.mark.long
def test_export_is_ascii_json_and_gives_the_same_bytes_back(values: dict[bytes, bytes]) -> None:
    entries = [KeyValue(key, value, 2, 2, 1) for key, value in values.items()]
    text = "".join(formats.exported(entries))
    assert text.isascii() and json.loads(text) == [*map(formats.shown, entries)]
    assert read(text).values == values


@each_sample
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"])
def test_file_as_people_save_it(text: str, encoding: str) -> None:
    for saved in (text, text.replace("\n", "\r\n"), text.rstrip(), f"\n {text}\n\n"):
        assert read(saved.encode(encoding)) == SAMPLES[text]


def test_character_may_lie_across_two_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(formats, "_CHUNK_BYTES", 5)
    assert read(CONSUL.encode("utf-16")) == SAMPLES[CONSUL]


@each_sample
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_file_that_is_cut_off_anywhere_is_refused(text: str, encoding: str) -> None:
    whole = text.rstrip().encode(encoding)
    for length in range(4, len(whole)):
        with pytest.raises(ConfigError, match="cut off"):
            read(whole[:length])


@pytest.mark.parametrize(
    ("text", "named", "values"),
    [
        ("[]\n", None, {}),
        (f"{{{HEADER}}}", None, {}),
        ('{"kvs": [{"key": "YQ==", "value": "MQ=="}, {"key": "ZQ=="}]}', None, {b"a": b"1", b"e": b""}),
        (KEYS_ONLY, Format.ETCD, {b"a": b""}),
        ('[{"key": "YQ==", "value": "MQ=="}]', Format.ZRAFT, {b"YQ==": b"MQ=="}),
        ('[{"key": "a", "value": "blue"}, {"key": "b", "value": "red"}]', None, {b"a": b"blue", b"b": b"red"}),
        ('[{"key": "a", "value": ""}]', None, {b"a": b""}),
        ('[{"key": "a", "value": "MQ=="}, {"key": "b", "flags": 0, "value": "Mg=="}]', None, {b"a": b"1", b"b": b"2"}),
        ('[{"key": "a", "value": "MTIz\\nNA==\\n"}]', Format.CONSUL, {b"a": b"1234"}),
        ('{"header": {}, "kvs": [{"key": "YQ==", "version": "1", "value": "MQ=="}], "count": "1"}', None, {b"a": b"1"}),
        ('[{"key": "YQ==", "value": "MQ=="}]', Format.ETCD, {b"a": b"1"}),
        ('[{"key": "YQ==", "value": "MQ=="}]', Format.CONSUL, {b"YQ==": b"1"}),
        ('[{"key": "a/", "flags": 0, "value": null}]', None, {b"a/": b""}),
        ('[{"key": "a", "value": "1"}, {"key_base64": "YQ==", "value": "1"}]', None, {b"a": b"1"}),
    ],
)
def test_rare_file(text: str, named: Format | None, values: dict[bytes, bytes]) -> None:
    assert read(text, named).values == values


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("", "it is empty"),
        ("a\n1\n", "not a JSON array or object"),
        ("null", "not a JSON array or object"),
        (b"\x1f\x8b\x08\x00", "compressed with gzip"),
        ("[][]", "trailing characters"),
        ("[" * 100_000, "give the output of|it is cut off"),  # A newer Python nests that deep.
        ('{"a": "1"}', "an object, and not an array"),
        (CONSUL.encode("latin-1"), "not valid UTF-8"),
        (KEYS_ONLY, "--keys-only"),
        (ETCD.replace('"count"', '"more":true,"count"'), "--limit"),
        (f'{{{HEADER},"count":4}}', "--count-only"),
        ("[null]", "entry 1: Expected `object`, got `null`"),
        ('[{"key": "a", "value": 8}]', "entry 1: Expected `str | null`, got `int`"),
        ('[{"key": "a", "value": "\\ud800"}]', "surrogate|cut off"),
        ('[{"key": "a", "value": null}]', "entry 1, key a: it needs either value or value_base64"),
        ('[{"key": "a", "value": "", "value_base64": ""}]', "either value or value_base64"),
        ('[{"value": "1"}]', "either key or key_base64"),
        ('[{"Key": "a", "key": "b", "Value": "MQ=="}]', "both Key and key"),
        ('[{"key": "a", "value": "1", "ttl": 5}]', "entry 1: it has the unknown field 'ttl'"),
        ('[{"Key": "a", "Value": "MQ==", "TTL": 5}]', "unknown field 'TTL'"),
        ('{"kvs": [{"key": "YQ==", "value": "MQ==", "ttl": 5}]}', "unknown field 'ttl'"),
        ('{"kvs": [], "ttl": 5}', "unknown field `ttl`"),
        ('[{"flags": 0, "value": ""}]', "it has no key"),
        ('[{"key": "", "value": ""}]', "the key is empty"),
        ('[{"key": "a", "flags": 0, "value": "M Q=="}]', "its value is not base64"),
        ('[{"key": "a", "value": "1"}, {"key": "a", "value": "2"}]', "entry 2, key a: an earlier entry"),
        ('[{"key": "a", "value_base64": ""}, {"key": "b", "flags": 0, "value": ""}]', "entry 2: it has flags"),
        ('[{"key": "a", "flags": 0, "value": ""}, {"key": "b", "value_base64": "MQ=="}]', "it has value_base64"),
    ],
    ids=lambda each: ascii(each[:30]),
)
def test_wrong_file_is_refused_with_the_cause(text: str | bytes, why: str) -> None:
    with pytest.raises(ConfigError, match=why):
        read(text)


@pytest.mark.parametrize(
    ("text", "others"),
    [
        ('[{"key": "a", "value": "NTQzMg=="}]', ["consul"]),
        ('[{"key": "a", "flags": null, "value": "NTQzMg=="}]', ["consul"]),
        (
            '[{"key": "a/", "value": null}, {"key": "a/b", "value": "NTQz\\nMg=="}, {"key": "c", "value": ""}]',
            ["consul"],
        ),
        ('[{"key": "YQ==", "value": "MQ=="}]', ["consul", "etcd"]),
        (json.dumps(json.loads(ETCD)["kvs"]), ["etcd"]),
    ],
)
def test_file_that_fits_several_formats_needs_one_named(text: str, others: list[str]) -> None:
    with pytest.raises(ConfigError) as refused:
        read(text)
    assert re.findall(r"--format (\w+)", str(refused.value)) == ["zraft", *others]
    assert all(read(text, Format(each)).values for each in others)


@pytest.mark.parametrize("named", [None, Format.ZRAFT])
def test_export_is_recognised_although_all_looks_like_base64(named: Format | None) -> None:
    assert read("".join(formats.exported([KeyValue(b"port", b"5432", 2, 2, 1)])), named).values == {b"port": b"5432"}


@pytest.mark.parametrize("named", [None, Format.CONSUL])
def test_dump_of_consuls_api_has_sessions_as_leases(named: Format | None) -> None:
    indexes = {"LockIndex": 0, "CreateIndex": 5, "ModifyIndex": 6}
    dump = [
        {"Key": "a", "Flags": 7, "Value": "MQ==", "Session": "", **indexes},
        {"Key": "held", "Flags": 0, "Value": None, "Session": "ea52849e-d1c6-a81e-89b0-efd94f33d78a", **indexes},
    ]
    assert read(json.dumps(dump), named) == Contents(Format.CONSUL, {b"a": b"1", b"held": b""}, {b"held"}, 1)


def test_export_has_the_time_left_and_never_less_than_none() -> None:
    entries = [KeyValue(b"ended", b"", 2, 2, 1, 0, 900), KeyValue(b"live", b"", 3, 3, 1, 0, 1_500)]
    assert read("".join(formats.exported(entries, lambda _: 1_000))).ttls_ms == {b"ended": 0, b"live": 500}


def test_answer_of_etcd_is_not_taken_for_another_format() -> None:
    with pytest.raises(ConfigError, match="not an array"):
        read(ETCD, Format.ZRAFT)


def test_sizes_are_held_against_the_limits() -> None:
    text = '[{"key": "ab", "value_base64": "AAAA"}]'
    assert read(text, key_bytes_max=2, value_bytes_max=3).values == {b"ab": bytes(3)}
    with pytest.raises(ConfigError, match="the key has 2 bytes"):
        read(text, key_bytes_max=1)
    with pytest.raises(ConfigError, match="the value has 3 bytes"):
        read(text, value_bytes_max=2)


@pytest.mark.parametrize(("first", "why"), [(b"[", "too long for a quota"), (b"y", "not a JSON")])
def test_long_input_is_not_read_to_its_end(first: bytes, why: str) -> None:
    file = io.BytesIO(first + b" " * (8 << 20))
    with pytest.raises(ConfigError, match=why):
        formats.read(file, Limits(store_bytes_max=1 << 10))
    assert file.tell() <= 2 << 20
