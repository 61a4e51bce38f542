"""Print the credentials that boto3 finds, as a ``credential_process``; `profiles` has other programs call this.

https://docs.aws.amazon.com/sdkref/latest/guide/feature-process-credentials.html
"""

import json
import sys
from datetime import UTC, datetime, timedelta

from nomad_testkit.errors import UsageError
from nomad_testkit.targets.aws.account import AwsSession

_MARGIN = timedelta(minutes=5)
"""Go's SDK uses credentials until their last moment, so that a request may arrive too late."""


def document(session: AwsSession, account: str) -> str:
    """Return the session's credentials. Raise UsageError unless they belong to `account`, if that is given."""
    if account and (identity := session.identity()).account != account:
        raise UsageError(
            f"found AWS credentials of the account {identity.account} ({identity.arn}); expected those of {account}, "
            "which were checked when the run began"
        )
    keys, until = session.keys()
    found = {"Version": 1, "AccessKeyId": keys.access_key, "SecretAccessKey": keys.secret_key}
    if keys.token:
        found["SessionToken"] = keys.token
    if until:
        early = until - min(_MARGIN, (until - datetime.now(UTC)) / 2)
        found["Expiration"] = early.astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    return json.dumps(found)


def main(region: str, endpoint_url: str, account: str) -> None:
    """Write the credentials to standard output, which is a pipe to the caller, or exit with the remedy."""
    try:
        sys.stdout.write(document(AwsSession(region, endpoint_url=endpoint_url or None), account))
    except UsageError as error:
        sys.exit(f"nomad_testkit: {error}")


if __name__ == "__main__":
    main(*sys.argv[1:])
