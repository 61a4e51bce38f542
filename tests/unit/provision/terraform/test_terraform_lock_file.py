"""After `init`, a copy's lock file keeps its versions and loses its checksums."""

from pathlib import Path

from nomad_testkit.provision.terraform.versions import drop_verified_hashes

PROVIDER = 'provider "example.com/team/{name}" {{\n  version     = "6.46.0"\n  constraints = "~> 6.0"\n{hashes}}}\n'
HASHES = '  hashes = [\n    "h1:klwmTRBW+/A=",\n    "zh:0a1b",\n  ]\n'


def lock_file(hashes: str) -> str:
    return "\n".join(PROVIDER.format(name=name, hashes=hashes) for name in ("aws", "tls"))


def test_versions_stay_and_the_users_file_is_untouched(tmp_path: Path) -> None:
    users, copy = tmp_path / "shared.hcl", tmp_path / ".terraform.lock.hcl"
    users.write_text(lock_file(HASHES))
    copy.symlink_to(users)
    drop_verified_hashes(tmp_path)
    assert (copy.read_text(), users.read_text()) == (lock_file(""), lock_file(HASHES))


def test_a_configuration_without_providers_gets_no_lock_file(tmp_path: Path) -> None:
    drop_verified_hashes(tmp_path)
    assert list(tmp_path.iterdir()) == []
