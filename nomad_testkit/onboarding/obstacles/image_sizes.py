"""Whether the AMI fixes a number of servers, which no run's copy of the configuration can change."""

from nomad_testkit.onboarding.obstacles.review import Remedy, Review
from nomad_testkit.onboarding.repository.host_files import files_of_configuration, files_of_templates
from nomad_testkit.provision.terraform.config.server_counts import server_counts
from nomad_testkit.settings import Settings


def check_image_sizes(review: Review, settings: Settings) -> None:
    """List a literal `bootstrap_expect` in the AMI that nomad_servers contradicts, unless user data sets one too."""
    configured = files_of_configuration(settings) if settings.servers else {}
    if not configured or any(server_counts(configured)):
        return
    found = server_counts(files_of_templates(review.root, review.ini))
    counts = [one for one in found if one.is_nomads and one.text.isdigit()]
    if counts and all(int(one.text) != settings.servers for one in counts):
        first = counts[0]
        place = f"{review.path(first.file.resolve())}:{first.line}"
        what = f"nomad_servers is {settings.servers}, but the AMI's servers wait for {first.text} ({place})"
        review.add("size", what, Remedy("remove nomad_servers, or let the user data set bootstrap_expect"))
