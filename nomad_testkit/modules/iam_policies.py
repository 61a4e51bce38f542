"""The documents of the instances' IAM roles: what they may ask of AWS."""

import json
import re
from collections.abc import Mapping


def ec2_trust(partition: str = "aws") -> str:
    """Return the document that lets EC2 assume a role on behalf of an instance; China has a domain of its own."""
    service = "ec2.amazonaws.com.cn" if partition == "aws-cn" else "ec2.amazonaws.com"
    statement = {"Effect": "Allow", "Principal": {"Service": service}, "Action": "sts:AssumeRole"}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


def iam_tags(tags: Mapping[str, str]) -> dict[str, str]:
    """Return tags as IAM accepts them: with fewer characters than EC2, and without keys that differ only in case.

    >>> iam_tags({"team": "x", "Team": "R&D, infra"})
    {'Team': 'R_D_ infra'}
    """
    accepted: dict[str, str] = {}
    for key, value in reversed(list(tags.items())):
        key, value = (re.sub(r"[^\w\s.:/=+@-]", "_", text) for text in (key, value))
        if key.lower() not in map(str.lower, accepted):
            accepted[key] = value
    return dict(reversed(accepted.items()))


CONSUL_AUTO_JOIN = json.dumps(
    {
        "Version": "2012-10-17",
        "Statement": [
            {
                "Effect": "Allow",
                # AWS cannot limit describing actions to resources.
                "Action": ["ec2:DescribeInstances", "ec2:DescribeTags", "autoscaling:DescribeAutoScalingGroups"],
                "Resource": "*",
            }
        ],
    }
)
"""Consul needs it to find agents to join, and run-consul to find the number of servers."""

POLICIES: Mapping[str, str] = {"consul-iam-policies": CONSUL_AUTO_JOIN}
"""What a group of an example can add to its module, by the names of upstream's modules."""
