"""Compare a cluster after one look, if that shows that its hosts have got nothing new and have lost nothing."""

from dataclasses import dataclass, field, replace

from nomad_testkit.baseline.comparison import Comparison, compare
from nomad_testkit.baseline.host_news import differences_reach_hosts
from nomad_testkit.baseline.observer import Observer
from nomad_testkit.baseline.record import ERRORS, METRICS, WARNINGS, Record, kind_of
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.scenarios.views import Views, views_of


@dataclass
class Glance:
    """For the `is_enough` of `probed`."""

    cluster: Cluster
    earlier: Record | None
    """None if no glance may do."""
    record: Record | None = None
    """Set, with `found`, once a look has been enough."""
    found: Comparison = field(default_factory=Comparison)
    views: Views | None = None
    """Those of a rejected look, unless they show a loss: a file may only be late."""

    def __call__(self, observer: Observer) -> bool:
        """Judge the first look. A fact that is only late makes it wait for the whole record."""
        if self.earlier is None or observer.may_have_a_new_error(self.earlier):
            return False
        old, new = _without_metrics(self.earlier), _without_metrics(observer.record())
        if compare(old, new).losses:
            return False
        new = replace(new, views=views_of(self.cluster, new))
        found = compare(old, new)
        if differences_reach_hosts(old, new, found.differences):
            self.views = None if found.losses else dict(new.views)
            return False
        # A message that is not in a log yet may still come.
        lasting = [one for one in found.differences if one.new or kind_of(one.section) not in (ERRORS, WARNINGS)]
        self.record, self.found = new, replace(found, differences=lasting)
        return True


def _without_metrics(record: Record) -> Record:
    groups = {}
    for name, group in record.groups.items():
        sections = {section: facts for section, facts in group.sections.items() if kind_of(section) != METRICS}
        groups[name] = replace(group, sections=sections)
    return replace(record, groups=groups)
