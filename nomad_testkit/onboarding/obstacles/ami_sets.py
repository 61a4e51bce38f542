"""Whether each AMI of nomad_builds has a place in the configuration."""

from nomad_testkit.amis.recipe import Recipe
from nomad_testkit.amis.sets import match_ami_set
from nomad_testkit.examples.settings import chosen_example
from nomad_testkit.onboarding.obstacles.review import Review
from nomad_testkit.provision.terraform.ami_sets.matching import KEY, NONE, plain
from nomad_testkit.provision.terraform.ami_sets.places import Kind
from nomad_testkit.settings import Settings


def check_ami_sets(review: Review, settings: Settings) -> None:
    """List an unclear match as an obstacle, and a clear one as a note."""
    recipes = Recipe.every(review.ini)
    if "" in recipes or settings.example is None or settings.ami:
        return
    matching = match_ami_set(chosen_example(settings, settings.example), settings, recipes)
    if matching.problems:
        listed = "".join(f"\n- {problem}" for problem in matching.problems)
        action = f"check these lines (PLACE={NONE} leaves a place as it is), and {{}}"
        remedies = [review.setting(KEY, *matching.lines, action=action)] if matching.lines else []
        review.add("ami-set", f"a night cannot tell which hosts get which AMI:{listed}", *remedies)
        return
    resources = [place.address for place in matching.places if place.kind is Kind.RESOURCE]
    for name in recipes:
        if own := [plain(address) for address in resources if matching.names.get(address) == name]:
            review.note(f"the AMI {name} goes into {', '.join(own)}")
