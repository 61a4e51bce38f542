"""A key pair of the user's own needs its private key: a run logs in to its hosts."""

from pathlib import Path
from typing import Any

import pytest

from nomad_testkit.errors import ExampleError
from nomad_testkit.examples.example import Example

COLOCATED = "nomad-consul-colocated-cluster"


def refused(**variables: Any) -> str:
    with pytest.raises(ExampleError) as caught:
        Example.load(COLOCATED).replace(**variables)
    return str(caught.value).partition("example.toml: variable ssh_private_key_file: found ")[2]


def test_a_file_that_is_no_private_key(tmp_path: Path) -> None:
    path = tmp_path / "public"
    given = {"ssh_key_name": "mine", "ssh_private_key_file": str(path)}
    assert refused(**given).startswith(f"'{path}', which cannot be read (No such file or directory); expected a")
    path.write_text("ssh-ed25519 AAAA\n")
    assert refused(**given).startswith(f"'{path}', which is no private key that SSH can use; expected a")


def test_the_names_of_key_pair_and_file_belong_together(tmp_path: Path) -> None:
    assert Example.load(COLOCATED).ssh_private_key_file is None
    expected = "expected the file of the private key of the key pair 'mine', to log in to the hosts"
    assert refused(ssh_key_name="mine") == f"nothing; {expected}"
    expected = 'expected a name in ssh_key_name beside it, or ""'
    assert refused(ssh_private_key_file="/mine") == f"'/mine' without the name of its key pair; {expected}"


def test_all_groups_have_one_key_pair(tmp_path: Path) -> None:
    text = (Example.load(COLOCATED).folder / "example.toml").read_text()
    (tmp_path / "example.toml").write_text(text.replace('"${ssh_key_name}"', '"mine"', 1))
    for script in ("user-data-server.sh", "user-data-client.sh"):
        (tmp_path / script).touch()
    with pytest.raises(ExampleError, match="ssh_key_name: found 'mine' and ''; expected the same for all groups"):
        Example.load(tmp_path)
