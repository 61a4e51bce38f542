"""The step `culprit`: find the changes that have made a night red, by trying them."""

from nomad_testkit.nightly.culprit.investigation import Investigation
from nomad_testkit.nightly.culprit.of_night import investigate

__all__ = ["Investigation", "investigate"]
