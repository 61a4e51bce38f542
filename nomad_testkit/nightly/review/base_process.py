"""The process that tests a review's base; `base_night` starts it."""

import os
import pickle
import sys
from functools import partial

from nomad_testkit.interrupts import termination_raises
from nomad_testkit.nightly.review.base_night import Task
from nomad_testkit.nightly.review.base_steps import BaseScreen
from nomad_testkit.nightly.steps import run_night


def main(descriptor: int, steps_descriptor: int) -> None:
    """Run the night of the task in a file, and write its steps to another."""
    with open(descriptor, "rb") as file:
        task: Task = pickle.load(file)  # noqa: S301 - the review runs this same code
    os.chdir(task.folder)
    os.environ.clear()
    os.environ.update(task.environ)
    sys.path[:0] = filter(None, task.environ["PYTHONPATH"].split(os.pathsep))  # for the base's conftest.py
    with termination_raises(), open(steps_descriptor, "a") as steps:
        run_night(task.request, partial(print, flush=True), BaseScreen(partial(print, file=steps, flush=True)))


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
