"""`ami bisect` on real hosts: a package and a hundred files differ, and one of them breaks Nomad."""

import json
import subprocess
from pathlib import Path

from support.labs.pytest_runs import Project

from nomad_testkit.targets.embedded.imported import images_path

CULPRIT = "/etc/systemd/system/nomad.service.d/protect.conf"
CHANGES = f"""
mkdir -p .{Path(CULPRIT).parent} ../package/DEBIAN ../package/usr/bin
printf '[Service]\\nProtectSystem=strict\\n' > .{CULPRIT}
printf '[Service]\\nTasksMax=infinity\\n' > .{Path(CULPRIT).parent}/tasks.conf
for n in $(seq 96); do echo "export TEAM_$n=1" > etc/profile.d/team$n.sh; done
rm etc/motd
printf 'Package: team\\nVersion: 1\\nArchitecture: all\\nMaintainer: a\\nDescription: a\\n' > ../package/DEBIAN/control
echo true > ../package/usr/bin/team
dpkg-deb --build ../package ../team.deb
dpkg --root=. --log=/dev/null --install ../team.deb
"""


def test_the_one_change_that_breaks_nomad_is_proven(project: Project, tmp_path: Path) -> None:
    def answer(*arguments: str) -> str:
        command = project.start_module("nomad_testkit", "ami", *arguments)
        assert command.await_end(within=1800) == 0, command.text
        return command.text

    with project.commands():
        old, root = answer("build").split()[-1], tmp_path / "root"
        subprocess.run(["cp", "--archive", images_path() / old / "root", root], check=True)
        subprocess.run(["sh", "-ec", CHANGES], cwd=root, check=True)
        new = answer("import", str(root), "--name", "tonight").split()[-1]

        text = answer("bisect", old, new, "--servers", "1", "--clients", "2", "--time-limit", "1200", "--json")
        found = json.loads(text[text.index("\n{\n") :])
        assert (found["culprits"], "    + ProtectSystem=strict" in found["lines"]) == ([CULPRIT], True)
        assert (found["changes"] >= 100, len(found["trials"]) <= 7) == (True, True)
        assert all(trial["what"].endswith("on the smallest cluster") for trial in found["trials"])
        assert sorted(path.name for path in images_path().iterdir()) == sorted([old, new])
