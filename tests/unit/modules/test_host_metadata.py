"""Reading the instance metadata service, and refusing what is not what it should be."""

import pytest
from host_commons import HostFault, Waiting
from host_metadata import Metadata
from support.fakes.fake_host import FakeAgent, FakeClock

TOKEN = "AQAEAtoken=="
VALUES = {
    "instance-id": "i-0123456789abcdef0",
    "local-ipv4": "172.31.16.5",
    "placement/region": "us-east-1",
    "iam/security-credentials/": "consul-servers",
}


class FakeImds(FakeAgent):
    """Answers with `failures` first. Version 2 by default; `token_status` is that of the request for a token."""

    def __init__(self, *failures: int | None, token_status: int = 200, demands_token: bool = True) -> None:
        super().__init__({f"/latest/meta-data/{path}": (200, value) for path, value in VALUES.items()})
        self.name = "http://169.254.169.254"
        self.failures, self.token_status, self.demands_token = list(failures), token_status, demands_token

    def answer(self, method: str, path: str) -> tuple[int, str] | None:
        if self.failures:
            status = self.failures.pop(0)
            return None if status is None else (status, "<html>an error page</html>")
        if path == "/latest/api/token":
            return self.token_status, TOKEN
        if self.demands_token and self.headers[-1].get("X-aws-ec2-metadata-token") != TOKEN:
            return 401, ""
        return self.answers.get(path, (404, "<html>"))


def metadata(imds: FakeImds) -> Metadata:
    return Metadata(FakeClock(), imds, retry_seconds=10)


def test_all_values_take_one_token() -> None:
    imds = FakeImds()
    imds.answers["/latest/meta-data/placement/availability-zone"] = (200, "us-west-2-lax-1a")  # that of a local zone
    read = metadata(imds)
    assert (read.instance_id(), read.private_address()) == ("i-0123456789abcdef0", "172.31.16.5")
    assert (read.availability_zone(), read.region()) == ("us-west-2-lax-1a", "us-east-1")
    assert imds.asked.count("PUT /latest/api/token") == 1
    imds.failures = [401]  # it has expired
    assert read.private_address() == "172.31.16.5"
    assert imds.asked.count("PUT /latest/api/token") == 2


@pytest.mark.parametrize(
    ("answer", "domain"),
    [
        ((200, "amazonaws.eu"), "amazonaws.eu"),
        ((200, "amazonaws.com.cn"), "amazonaws.com.cn"),
        ((404, "<html>"), "amazonaws.com"),
    ],
)
def test_the_domain_of_the_apis_is_that_of_the_partition(answer: tuple[int, str], domain: str) -> None:
    imds = FakeImds()
    imds.answers["/latest/meta-data/services/domain"] = answer
    assert metadata(imds).domain() == domain


@pytest.mark.parametrize("status", [403, 404, 405])
def test_only_a_service_without_tokens_is_asked_without(status: int) -> None:
    imds = FakeImds(*[None] * 3, token_status=status, demands_token=False)  # silence is no reason yet
    assert metadata(imds).instance_id() == "i-0123456789abcdef0"
    assert imds.asked == ["PUT /latest/api/token"] * 4 + ["GET /latest/meta-data/instance-id"]
    with pytest.raises(HostFault, match="requires a session token"):
        metadata(FakeImds(token_status=status)).instance_id()


def test_no_answer_at_all_is_a_fault_that_names_the_path() -> None:
    with pytest.raises(HostFault, match=r"after 10 s .*http://169.254.169.254/latest/meta-data/local-ipv4: no answer"):
        metadata(FakeImds(*[None] * 1000)).private_address()


@pytest.mark.parametrize(
    ("name", "path", "answer", "said"),
    [
        ("instance_id", "instance-id", (200, "<html>an error"), "'<html>an error'.* an instance id"),
        ("instance_id", "instance-id", (404, ""), "'HTTP 404'; expected an instance id"),
        ("private_address", "local-ipv4", (200, "172.31.16.256"), "'172.31.16.256'.* an IPv4 address"),
        ("availability_zone", "placement/availability-zone", (200, "us-east-1"), "'us-east-1'.* an availability zone"),
        ("region", "placement/region", (200, "us-east-٣"), "'us-east-٣'.* a region"),
        ("region", "placement/region", (200, ""), "''.* a region"),
    ],
)
def test_what_is_not_of_its_type_is_refused(name: str, path: str, answer: tuple[int, str], said: str) -> None:
    imds = FakeImds()
    imds.answers[f"/latest/meta-data/{path}"] = answer
    with pytest.raises(HostFault, match=f"meta-data/{path} .*{said}"):
        getattr(metadata(imds), name)()


def test_a_role_and_keys_that_come_late_are_waited_for_and_never_shown() -> None:
    imds, folder = FakeImds(), "/latest/meta-data/iam/security-credentials/"
    imds.answers[f"{folder}consul-servers"] = (200, '{"SecretAccessKey": "hidden"}')
    with pytest.raises(Waiting, match="no keys for the role consul-servers") as caught:
        metadata(imds).credentials()
    assert "hidden" not in str(caught.value)
    imds.answers[folder] = (404, "")
    with pytest.raises(Waiting, match="instance profile"):
        metadata(imds).credentials()
