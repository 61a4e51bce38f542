"""The plan that the unit tests of the plan's guard judge is the one that OpenTofu makes.

After a change of ownership/ or of a provider, delete its plan.json: this test then records it, and fails once.
"""

import json
import shutil
import subprocess
from pathlib import Path

FOLDER = Path(__file__).parent / "ownership"
RECORDED = FOLDER / "plan.json"


def test_the_recorded_plan_is_opentofus(tofu: Path, tmp_path: Path) -> None:
    copy = shutil.copytree(FOLDER, tmp_path / "ownership")
    for command in (["init"], ["plan", "-out=plan"]):
        subprocess.run([tofu, *command, "-no-color"], cwd=copy, check=True)
    plan = json.loads(subprocess.check_output([tofu, "show", "-json", "plan"], cwd=copy))
    variables, changes = plan["variables"], sorted(plan["resource_changes"], key=lambda one: one["address"])
    if not RECORDED.exists():
        lines = ",\n".join(map(json.dumps, changes))
        RECORDED.write_text(f'{{"variables": {json.dumps(variables)}, "resource_changes": [\n{lines}\n]}}\n')
        raise AssertionError(f"{RECORDED} is recorded now; commit it")
    assert json.loads(RECORDED.read_text()) == {"variables": variables, "resource_changes": changes}
