"""How a client asks an embedded EC2 to let an image stand in for AMIs that only AWS has.

The request itself says so, by a product in its user agent. Other clients of the same cloud find only the ids that
existing instances were launched with.
"""

import re
from dataclasses import dataclass

USER_AGENT = "nomad_testkit.user_agent"
"""The key of a request's user agent in its WSGI environment; moto does not get to see it."""
NAME_REGEX = "name_regex:"
"""Before a pattern among the ExecutableUsers of DescribeImages: the cloud returns only images whose name matches."""
REPLACED = "nomad-testkit-replaced"
"""A filter of DescribeImages, with a run's id: each result is the stand-in, whose Description is what it replaced.

It is Public if it is the base image, which imitates Debian's AMI, and not the image under test.
"""
BOOTS = "nomad-testkit-boots/"
"""Begins the ImageLocation of an AMI that only AWS has; the id of its stand-in follows."""
_PRODUCT = re.compile(r"\bnomad-testkit-stand-in/(ami-\w+)\.(\S+)")
_COMMAND = re.compile(r"\bnomad-testkit-command-\w+")


def command_client(token: str) -> str:
    """Return the name of a build or a command of `cloud run`; AWS's SDKs put AWS_EXECUTION_ENV into user agents."""
    return f"nomad-testkit-command-{token}"


def command_of(user_agent: str) -> str:
    """Return the command that a user agent names; empty for none, and for a run within a command.

    >>> command_of(f"Botocore/1.40 exec-env/{command_client('7f3a')} m/Z")
    'nomad-testkit-command-7f3a'
    """
    found = _COMMAND.search(user_agent)
    return found[0] if found and not _PRODUCT.search(user_agent) else ""


@dataclass(frozen=True, slots=True)
class StandIn:
    """The image that stands in for those of one run.

    >>> StandIn.of(f"aws-sdk-go-v2/1.41 {StandIn('ami-01', '7f3a').product} m/g")
    StandIn(image_id='ami-01', run_id='7f3a')
    """

    image_id: str
    run_id: str

    @property
    def product(self) -> str:
        """The word to add to a user agent."""
        return f"nomad-testkit-stand-in/{self.image_id}.{self.run_id}"

    @classmethod
    def of(cls, user_agent: str) -> StandIn | None:
        """Return the stand-in that a user agent asks for, if any."""
        found = _PRODUCT.search(user_agent)
        return cls(*found.groups()) if found else None
