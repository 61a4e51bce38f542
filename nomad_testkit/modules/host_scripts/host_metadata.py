"""The EC2 instance metadata service, as far as the scripts need it.

https://docs.aws.amazon.com/AWSEC2/latest/UserGuide/ec2-instance-metadata.html
"""

from __future__ import annotations

import re

from host_commons import Clock, HostFault, HttpClient, HttpResponse, Waiting, log, wait_until

ADDRESS = "169.254.169.254"
RETRY_SECONDS = 60.0
TOKEN_TTL_SECONDS = 21600

INSTANCE_ID = re.compile(r"i-[0-9a-f]{8,17}")
DOMAIN = re.compile(r"[a-z0-9-]+(\.[a-z0-9-]+)+")
REGION = re.compile(r"[a-z]{2,}(-[a-z]+)+-[0-9]+")
ZONE = re.compile(r"[a-z]{2,}(-[a-z0-9]+)+-[0-9]+[a-z]")
OCTET = r"(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])"
IPV4 = re.compile(rf"{OCTET}(\.{OCTET}){{3}}")
ROLE = re.compile(r"[\w+=,.@-]{1,64}", re.ASCII)


class Credentials:
    """Temporary credentials of the instance's role."""

    def __init__(self, access_key: str, secret_key: str, token: str) -> None:
        self.access_key = access_key
        self.secret_key = secret_key
        self.token = token


class Metadata:
    """The metadata service: version 2, or version 1 if the service has no session tokens."""

    def __init__(
        self, clock: Clock, service: HttpClient | None = None, *, retry_seconds: float = RETRY_SECONDS
    ) -> None:
        self._clock = clock
        self._service = service or HttpClient(ADDRESS, 80, timeout=5.0)
        self._retry_seconds = retry_seconds
        self._headers: dict[str, str] | None = None

    def instance_id(self) -> str:
        """Return the instance's id, such as i-0123456789abcdef0."""
        return self._value("meta-data/instance-id", INSTANCE_ID, "an instance id such as i-0123456789abcdef0")

    def private_address(self) -> str:
        """Return the private IPv4 address of the first network interface."""
        return self._value("meta-data/local-ipv4", IPV4, "an IPv4 address")

    def availability_zone(self) -> str:
        """Return the availability zone, such as us-east-1a."""
        return self._value("meta-data/placement/availability-zone", ZONE, "an availability zone such as us-east-1a")

    def region(self) -> str:
        """Return the region, such as us-east-1. Not every zone's name is the region's and a letter."""
        return self._value("meta-data/placement/region", REGION, "a region such as us-east-1")

    def domain(self) -> str:
        """Return the domain of AWS's APIs, which differs between its partitions; amazonaws.com if it is not told."""
        answer = self._get("meta-data/services/domain")
        return answer.text if answer.status == 200 and DOMAIN.fullmatch(answer.text) else "amazonaws.com"

    def target_lifecycle_state(self) -> str:
        """Return the state to which its auto scaling group takes the instance, such as Terminated; empty if none."""
        answer = self._get("meta-data/autoscaling/target-lifecycle-state")
        return answer.text if answer.status == 200 else ""

    def credentials(self) -> Credentials:
        """Return the role's credentials. Raise Waiting while there are none, as right after an instance's start."""
        folder = "meta-data/iam/security-credentials/"
        answer = self._get(folder)
        if answer.status == 404 or not answer.text:
            raise Waiting("the metadata service has no IAM role (has the instance an instance profile?)")
        role = self._checked(folder, answer.text.splitlines()[0], ROLE, "the name of an IAM role")
        answer = self._get(folder + role)
        try:
            body = answer.json()
            if body.get("Code", "Success") == "Success":
                keys = [body[key] for key in ("AccessKeyId", "SecretAccessKey", "Token")]
                return Credentials(*(str(key) for key in keys))
            problem = str(body["Code"])
        except (ValueError, KeyError, TypeError, AttributeError):
            problem = f"HTTP {answer.status}, and no keys in it"  # never the body, which may contain keys
        raise Waiting(f"the metadata service has no keys for the role {role}: {problem}")

    def _value(self, path: str, pattern: re.Pattern[str], expected: str) -> str:
        answer = self._get(path)
        text = answer.text if answer.status == 200 else f"HTTP {answer.status}"
        return self._checked(path, text, pattern, expected)

    def _checked(self, path: str, value: str, pattern: re.Pattern[str], expected: str) -> str:
        if not pattern.fullmatch(value):
            raise HostFault(f"{self._service.name}/latest/{path} returned {value[:100]!r}; expected {expected}")
        return value

    def _get(self, path: str) -> HttpResponse:
        """Get a path; any status but 200 and 404 is retried until the deadline."""

        def probe() -> HttpResponse:
            try:
                if self._headers is None:
                    self._headers = self._session()
                answer = self._service.request("GET", f"/latest/{path}", self._headers)
            except OSError as error:
                raise Waiting(f"no answer ({error or type(error).__name__})") from None
            if answer.status in (200, 404):
                return answer
            if answer.status == 401:
                if not self._headers:
                    raise HostFault(
                        f"{self._service.name} requires a session token (IMDSv2), but issues none: "
                        "see the instance's metadata options"
                    )
                self._headers = None
            raise Waiting(f"HTTP {answer.status}")

        where = f"{self._service.name}/latest/{path}"
        return wait_until(where, probe, self._retry_seconds, clock=self._clock, longest=2.0)

    def _session(self) -> dict[str, str]:
        headers = {"X-aws-ec2-metadata-token-ttl-seconds": str(TOKEN_TTL_SECONDS)}
        answer = self._service.request("PUT", "/latest/api/token", headers)
        if answer.status == 200 and answer.text.isascii() and answer.text.isprintable() and answer.text:
            return {"X-aws-ec2-metadata-token": answer.text}
        # Version 1 only if the service says that it has no tokens: one that does not answer may still start.
        if answer.status in (400, 403, 404, 405, 501):
            log(f"{self._service.name} issues no session token (HTTP {answer.status}): using IMDSv1")
            return {}
        raise Waiting(f"HTTP {answer.status} to the request for a session token")
