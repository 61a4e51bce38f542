"""The variables of a user's shell by which AWS's SDKs would bypass an embedded EC2's endpoint or access key.

https://docs.aws.amazon.com/sdkref/latest/guide/feature-ss-endpoints.html
"""

import os
import re
from collections.abc import Iterable, Mapping

ENFORCING: Mapping[str, str] = {"AWS_IGNORE_CONFIGURED_ENDPOINT_URLS": "false"}
"""To be set beside AWS_ENDPOINT_URL: a profile in ``~/.aws/config`` can make SDKs ignore that variable."""
_BYPASSING = re.compile(
    r"AWS_ENDPOINT_URL_\w+|AWS_USE_(FIPS|DUALSTACK)_ENDPOINT|(TF_)?AWS_(DYNAMODB|IAM|S3|SSO|STS)_ENDPOINT"
    r"|AWS_ROLE_ARN|AWS_WEB_IDENTITY_TOKEN_FILE"
)


def bypassing(names: Iterable[str]) -> list[str]:
    """List the variables among these that name another endpoint, or a role on AWS.

    >>> bypassing(["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_EC2", "AWS_PAGER", "TF_AWS_STS_ENDPOINT"])
    ['AWS_ENDPOINT_URL_EC2', 'TF_AWS_STS_ENDPOINT']
    """
    return sorted(filter(_BYPASSING.fullmatch, names))


def with_credentials(environ: Mapping[str, str], credentials: Mapping[str, str]) -> dict[str, str]:
    """Return an environment in which `credentials` replace all of the user's AWS settings."""
    kept = {name: value for name, value in environ.items() if not name.startswith("AWS_")}
    return kept | {
        **credentials,
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
        "AWS_EC2_METADATA_DISABLED": "true",
    }
