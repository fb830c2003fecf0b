"""The secret file as people make and save it, and the keys of a client's file."""

import pickle
from pathlib import Path

import pytest
from zmq.utils import z85

from zraft.config import Config, load
from zraft.config.client_file import set_cluster_keys
from zraft.config.secret import KEYS_MAX, exposure, keyring_of, node_secret, read_secret, write_secret
from zraft.errors import ConfigError
from zraft.keys import as_bytes, new_pair, pair_of

ONE, TWO, OWN = new_pair(), new_pair(), new_pair()
NODES = 'nodes: [{id: n1, peer: "tcp://10.0.0.1:1", client: "tcp://10.0.0.1:2", events: "tcp://10.0.0.1:3"}]\n'
CLIENT = f"{NODES}security:\n  key: {OWN.secret}\n  cluster_keys: {ONE.public}\n"


def saved(place: Path, text: str, name: str = "file") -> Path:
    (place / name).write_bytes(text.encode())
    return place / name


def loaded(place: Path, text: str, **env: str) -> Config:
    return load(saved(place, text, "c.yaml"), env=env)


@pytest.mark.parametrize(
    "text",
    [
        ONE.secret,
        f"\ufeff{ONE.secret}\r\n",
        f"\n# ours\n  {ONE.secret}   # first one\n\n{ONE.secret}\n",
        f"{'#' * 40}\n{ONE.secret} {'#' * 40}\n",
        as_bytes(ONE.secret).hex().upper(),
        z85.encode(as_bytes(ONE.secret)).decode(),
    ],
    ids=["base64", "windows", "comments", "rulers", "hexadecimal", "z85"],
)
def test_secret_is_read_as_people_save_it(tmp_path: Path, text: str) -> None:
    assert read_secret(saved(tmp_path, text)) == (ONE,)


def test_key_in_z85_may_have_any_of_its_characters(tmp_path: Path) -> None:
    for letter in z85.Z85CHARS.decode():
        key = f"0{letter}000" + "0abcd1efgh2ijkl3mnop4qrst5uvwx6yzAB"
        assert read_secret(saved(tmp_path, f"{key} # {letter}")) == (pair_of(key),)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("", "has no key"),
        ("# nothing\n", "has no key"),
        ("hunter2", ":1: is not a key: it has 7 characters"),
        (f"{ONE.secret}\n{TWO.secret[:-3]}", ":2: is not a key"),
        (f"{ONE.secret} {TWO.secret}", ":1: is not a key"),
        ("%%%%%0abcd1efgh2ijkl3mnop4qrst5uvwx6yzAB", ":1: is not a key: it has 40"),
        (f"{'-' * 40}\n{ONE.secret}", ":1: is not a key: it has too few different"),
        ("\n".join(new_pair().secret for _ in range(KEYS_MAX + 1)), "more than 4 keys"),
    ],
    ids=["empty", "comment", "password", "cut off", "two in a line", "too large for z85", "dashes", "too many"],
)
def test_wrong_secret_file_is_named_and_not_shown(tmp_path: Path, text: str, said: str) -> None:
    with pytest.raises(ConfigError, match=said) as raised:
        read_secret(saved(tmp_path, text))
    assert not any(word in str(raised.value) for word in text.split() if len(word) > 10)


@pytest.mark.parametrize(
    "text",
    [
        'security:\n  key:"KEY"\n',
        'security:\n  key:"KEY"\n  cluster_keys: x\n',
        'security:\n  cluster_keys: x\n  key:"KEY"\nnodes: []\n',
        "security: {key:KEY}\n",
        "security:\n  key KEY\n",
        'key:"KEY"\n',
    ],
)
def test_mistyped_line_does_not_show_its_key(tmp_path: Path, text: str) -> None:
    with pytest.raises(ConfigError, match="a space|map of options") as raised:
        loaded(tmp_path, text.replace("KEY", OWN.secret))
    assert OWN.secret[:8] not in str(raised.value)


def test_secret_file_is_private_and_keeps_a_chosen_mode(tmp_path: Path) -> None:
    file = tmp_path / "secret"
    write_secret(file, [ONE])
    assert (file.stat().st_mode & 0o777, exposure(file)) == (0o600, "")
    file.chmod(0o644)
    (tmp_path / "link").symlink_to(file)
    write_secret(tmp_path / "link", [TWO, ONE])
    assert (file.stat().st_mode & 0o777, read_secret(file)) == (0o644, (TWO, ONE))
    assert "other users can read" in exposure(file)


def test_key_of_a_client_comes_before_the_secret_and_is_not_shown(tmp_path: Path) -> None:
    write_secret(tmp_path / "secret", [ONE])
    config = loaded(tmp_path, CLIENT, ZRAFT_SECURITY_SECRET_FILE=str(tmp_path / "secret"))
    keyring = pickle.loads(pickle.dumps(keyring_of(config)))
    assert (keyring.own, keyring.servers, keyring.is_secret) == (OWN, (ONE.public,), False)
    assert OWN.secret not in f"{config} {keyring.own}"
    with pytest.raises(ConfigError, match="is for a client"):
        node_secret(config)


@pytest.mark.parametrize(
    ("section", "said"),
    [
        (f"{{key: {OWN.secret}}}", "needs security.cluster_keys too"),
        (f"{{cluster_keys: {ONE.public}}}", "needs security.key too"),
        (f"{{key: {OWN.secret[1:]}, cluster_keys: {ONE.public}}}", "security.key: is not a key"),
        (f"{{key: {OWN.secret}, cluster_keys: ' '}}", "security.cluster_keys: is not a key"),
    ],
    ids=["no cluster", "no key", "cut off", "blank"],
)
def test_wrong_keys_of_a_client_are_named(tmp_path: Path, section: str, said: str) -> None:
    with pytest.raises(ConfigError, match=said) as raised:
        loaded(tmp_path, f"{NODES}security: {section}")
    assert OWN.secret[1:] not in str(raised.value)


@pytest.mark.parametrize(
    "form",
    [
        "# é\n{nodes}security:\n  key: {key}\n  cluster_keys: {old}  # mine\n",
        "\ufeff{nodes}security:\r\n  cluster_keys: '{old}'\r\n  key: {key}\r\n",
        "security: {{cluster_keys: {old}, key: {key}}}\n{nodes}",
        "security:\n  cluster_keys: >\n    {old}\n  key: {key}\n{nodes}",
    ],
    ids=["comments", "windows", "one line", "folded"],
)
def test_only_the_cluster_keys_of_a_file_change(tmp_path: Path, form: str) -> None:
    file = saved(tmp_path, form.format(nodes=NODES, key=OWN.secret, old=ONE.public))
    keyring = keyring_of(load(file, env={}))
    set_cluster_keys([file], [ONE.public, TWO.public])
    bare = form.replace("'", "").replace(">\n    ", "").removeprefix("\ufeff")
    assert file.read_bytes().decode() == bare.format(nodes=NODES, key=OWN.secret, old=f'"{ONE.public} {TWO.public}"')
    keyring.read_again()
    assert (keyring.own, keyring.servers) == (OWN, (ONE.public, TWO.public))


@pytest.mark.parametrize(
    ("other", "said"),
    [(NODES, "has no security"), (CLIENT.replace(ONE.public, OWN.public), "for another cluster")],
    ids=["no client", "other cluster"],
)
def test_no_file_changes_if_one_is_wrong(tmp_path: Path, other: str, said: str) -> None:
    files = [saved(tmp_path, CLIENT), saved(tmp_path, other, "other")]
    with pytest.raises(ConfigError, match=said):
        set_cluster_keys(files, [ONE.public, TWO.public])
    assert [file.read_text() for file in files] == [CLIENT, other]


@pytest.mark.parametrize("key", [ONE.secret, as_bytes(ONE.secret).hex()], ids=["base64", "hexadecimal"])
@pytest.mark.parametrize("form", ["{}", "# ours\r\n{}  # 1a2b\r\n", "{0}\n{0}\n"], ids=["bare", "comments", "two"])
def test_secret_in_the_wrong_place_is_not_shown(tmp_path: Path, key: str, form: str) -> None:
    with pytest.raises(ConfigError, match="seems to be a secret file") as as_configuration:
        loaded(tmp_path, form.format(key))
    with pytest.raises(ConfigError, match="give its path") as as_path:
        loaded(tmp_path, NODES, ZRAFT_SECURITY_SECRET_FILE=form.format(key))
    assert key[:12] not in f"{as_configuration.value} {as_path.value}"


def test_node_does_not_take_an_empty_variable_for_plain_text(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="tcp needs a secret"):
        node_secret(loaded(tmp_path, NODES, ZRAFT_SECURITY_SECRET_FILE=""))
    write_secret(tmp_path / "secret", [ONE])
    assert node_secret(loaded(tmp_path, NODES + "security: {secret_file: secret}")) == (ONE,)
