"""Distribute tests to pytest-xdist's workers: each group to one worker, the rest to whichever is free."""

from collections.abc import Mapping
from typing import Any

from xdist.scheduler import LoadScheduling


class GroupScheduling(LoadScheduling):  # type: ignore[misc]
    """The scheduler of ``--dist loadgroup``.

    pytest-xdist's own hangs when a worker dies, and before 3.9 it finds no groups with pytest 9.2
    (https://github.com/pytest-dev/pytest-xdist/issues/1327 and /1386). Here any worker takes over a dead one's tests.
    """

    collection: list[str] | None
    maxschedchunk: int | None

    def __init__(self, config: Any, log: Any, groups: Mapping[int, str]) -> None:
        """`groups` has the tests' groups, by their indices, once every worker has collected."""
        super().__init__(config, log)
        self._groups = groups

    def schedule(self) -> None:
        """Give each group to the worker with the fewest tests, then distribute the rest."""
        if self.collection is not None or not self._groups or not self._check_nodes_have_same_collection():
            super().schedule()
            return
        self.collection = next(iter(self.node2collection.values()))
        self.maxschedchunk = self.maxschedchunk or len(self.collection)
        grouped: dict[str, list[int]] = {}
        for index, name in self._groups.items():
            grouped.setdefault(name, []).append(index)
        self.pending[:] = [index for index in range(len(self.collection)) if index not in self._groups]
        for indices in sorted(grouped.values(), key=len, reverse=True):
            self.pending[:0] = indices
            self._send_tests(min(self.nodes, key=lambda node: len(self.node2pending[node])), len(indices))
        for node in self.nodes:
            self.check_schedule(node)
