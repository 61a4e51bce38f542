"""install_docker: its decisions; that Docker runs afterwards is tested on hosts."""

from pathlib import Path

import install_docker
import pytest
from support.fakes.fake_host import FakeHost


@pytest.mark.parametrize(("manager", "plugins"), [("apt-get", "usr/lib/cni"), ("dnf", "usr/libexec/cni")])
def test_links_packaged_plugins_and_keeps_own_configuration(
    manager: str, plugins: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("shutil.which", lambda name: name == manager)
    for name in (f"{plugins}/bridge", install_docker.CONFIG):
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text("own")
    assert install_docker.main([], FakeHost(tmp_path), root=tmp_path) == 0
    assert (tmp_path / "opt/cni/bin").readlink() == Path("/", plugins)
    assert (tmp_path / install_docker.CONFIG).read_text() == "own"


def test_unknown_distribution_is_left_unchanged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("shutil.which", lambda _: None)
    assert install_docker.main([], FakeHost(tmp_path), root=tmp_path / "root") == 1
    assert "found neither apt-get nor dnf" in capsys.readouterr().err
    assert not (tmp_path / "root").exists()
