"""Which lines the audit, the search of an image and the redactor take for secrets."""

import re
import subprocess

import pytest

from nomad_testkit.audit import script
from nomad_testkit.redaction import redact
from nomad_testkit.redaction.formats import IMAGE, SAMPLES, formats

KEY, UUID = "aB3/" * 10, "5c1a7e0d-93b2-4f68-a1d4-7be02c9f3a56"


def by_audit(line: str) -> bool:
    values = script._assigned(**{name: [value] for name, value in script._SECRETS.items()})
    command = ["sh", "-c", f"{values}{script._FUNCTIONS}has_secret"]
    return subprocess.run(command, input=line, text=True, check=False).returncode == 0


def in_image(line: str) -> bool:
    found = re.search("|".join(formats(IMAGE).values()), line)
    return found is not None and not re.search(SAMPLES[IMAGE], found[0])


@pytest.mark.parametrize(
    ("line", "audit", "image"),
    [
        (f"AWS_SECRET_ACCESS_KEY={KEY}", True, True),
        (f"export GOSSIP_KEY='{KEY}abc='", True, True),
        (f"Initial Root Token: hvs.{'aB3' * 8}", True, True),
        (f'"encrypt": "{KEY}abc="', True, True),
        (f'initial_management = "{UUID}"', True, False),
        (f"CONSUL_HTTP_TOKEN={'0' * 8}-0000-0000-0000-{'0' * 12}", True, False),
        (f'"ClientToken": "{UUID}"', False, True),
        ("AWS_ACCESS_KEY_ID=AKIA2B3C4D5E6F7G2B3C", False, True),
        ("AWS_SECRET_ACCESS_KEY=wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY", False, False),
        ("GOSSIP_KEY=$(consul keygen)", False, False),
        ('--gossip-encryption-key-file "/run/secrets/consul-gossip.key"', False, False),
        (f'node_id = "{UUID}"', False, False),
    ],
)
def test_a_line_is_a_secret(line: str, audit: bool, image: bool) -> None:
    assert (by_audit(line), in_image(line)) == (audit, image)
    assert not (audit and image) or redact(line) != line


@pytest.mark.parametrize(
    ("line", "hidden"),
    [
        (f"* invalid config key acl.tokens.{UUID}", True),
        (f"* invalid config key {KEY}abc=", True),
        (f"vault unexpected keys address, {UUID}", True),
        (f"'acl' has invalid keys: {UUID}", True),
        (f"error decoding 'acl.tokens[{UUID}]'", True),
        (f"invalid config key nope: node_id={UUID}", False),
        (f"allocation {UUID} of evaluation {UUID} is lost", False),
        (f'{{"Servers": {{"{UUID}": {{}}}}}}', False),
        (f"/opt/nomad/data/alloc/{UUID}/tokens.log", False),
    ],
)
def test_a_secret_is_hidden_as_a_key_and_an_id_is_not(line: str, hidden: bool) -> None:
    expected = line.replace(UUID, "(hidden)").replace(f"{KEY}abc=", "(hidden)") if hidden else line
    assert redact(line) == expected
