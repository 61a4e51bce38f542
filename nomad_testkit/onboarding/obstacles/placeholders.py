"""The placeholders of earlier remedies that were pasted, but not filled in."""

import os

from nomad_testkit.onboarding.obstacles.review import TO_FILL_IN, Review
from nomad_testkit.onboarding.repository.commands import script_text, without_comments
from nomad_testkit.settings import Settings


def check_placeholders(review: Review, settings: Settings) -> None:
    """Check the jobs' variables, and the root modules that are applied first."""
    roots = [line.directory for line in settings.remote_states]
    if settings.setup:
        roots.append(settings.setup)
    files = [*settings.job_var_file, *(file for root in roots for file in sorted(root.glob("*.tf")))]
    places = [review.path(file.resolve()) for file in files if TO_FILL_IN in without_comments([script_text(file)])]
    places += [name for name, value in os.environ.items() if name.startswith("NOMAD_VAR_") and TO_FILL_IN in value]
    if places:
        review.note_placeholder(f"{TO_FILL_IN} is still in {', '.join(places)}")
