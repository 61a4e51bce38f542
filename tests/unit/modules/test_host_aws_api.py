"""A Consul server's wait for its tags and its group; tests/hosts/ec2 has its signed calls."""

from unittest.mock import Mock
from urllib.parse import parse_qsl

import pytest
from host_aws_api import GROUP_TAG, AwsApi, expected_servers
from host_commons import HostFault, HttpResponse, Waiting
from host_metadata import Credentials
from support.fakes.fake_host import FakeClock

ME = "i-0123456789abcdef0"
TAG = ("consul-servers", "auto-join")
ERROR = "<Error><Code>{}</Code><Message>{}</Message></Error>"
IN_EC2 = f"<Response><Errors>{ERROR}</Errors></Response>"
IN_AUTOSCALING = f'<ErrorResponse xmlns="http://autoscaling.amazonaws.com/doc/2011-01-01/">{ERROR}</ErrorResponse>'
DENIED = (403, IN_EC2.format("UnauthorizedOperation", "You are not authorized"))
THROTTLED = (400, IN_AUTOSCALING.format("Throttling", "Rate exceeded"))


def tags(**values: str) -> tuple[int, str]:
    items = "".join(
        f"<item><resourceId>{ME}</resourceId><resourceType>instance</resourceType><key>{key}</key>"
        f"<value>{value}</value></item>"
        for key, value in values.items()
    )
    namespace = "http://ec2.amazonaws.com/doc/2016-11-15/"
    return 200, f'<DescribeTagsResponse xmlns="{namespace}"><tagSet>{items}</tagSet></DescribeTagsResponse>'


def groups(*found: tuple[str, str, list[str]], token: str = "") -> tuple[int, str]:
    members = "".join(
        f"<member><AutoScalingGroupName>{name}</AutoScalingGroupName><DesiredCapacity>{size}</DesiredCapacity>"
        f"<Instances>{''.join(f'<member><InstanceId>{one}</InstanceId></member>' for one in ids)}</Instances>"
        "</member>"
        for name, size, ids in found
    )
    more = f"<NextToken>{token}</NextToken>" if token else ""
    return 200, (
        '<DescribeAutoScalingGroupsResponse xmlns="http://autoscaling.amazonaws.com/doc/2011-01-01/">'
        f"<DescribeAutoScalingGroupsResult><AutoScalingGroups>{members}</AutoScalingGroups>{more}"
        "</DescribeAutoScalingGroupsResult></DescribeAutoScalingGroupsResponse>"
    )


IN_GROUP = {TAG[0]: TAG[1], GROUP_TAG: "servers"}


class FakeApi(AwsApi):
    """Gives each answer once, and the last one for ever."""

    def __init__(self, *answers: tuple[int, str] | OSError) -> None:
        self.clock = FakeClock()
        self.credentials = Mock(return_value=Credentials("AKIA", "hidden", "session"))
        metadata = Mock(credentials=self.credentials, domain=lambda: "amazonaws.eu")
        super().__init__("us-east-1", "", metadata, self.clock)
        self.answers = list(answers)
        self.asked: list[dict[str, str]] = []

    def _post(self, url: str, service: str, body: bytes, credentials: Credentials) -> HttpResponse:
        assert url == f"https://{service}.us-east-1.amazonaws.eu"
        self.asked.append(dict(parse_qsl(body.decode())))
        answer = self.answers.pop(0) if len(self.answers) > 1 else self.answers[0]
        if isinstance(answer, OSError):
            raise answer
        return HttpResponse(answer[0], answer[1].encode())

    def expected(self, tag: tuple[str, str] | None = TAG) -> int:
        return expected_servers(self, ME, tag=tag, seconds=120, clock=self.clock)


ALONE = tags(**{TAG[0]: TAG[1]})
AMONG_OTHERS = groups(("others", "1", ["i-0f"]), ("servers", "3", ["i-0e", ME]))


@pytest.mark.parametrize(
    ("answers", "tag", "size"),
    [
        # A group's tag alone is not enough, unless there is no other to wait for.
        ([tags(**{GROUP_TAG: "servers"}), tags(**IN_GROUP), groups(("servers", "5", [ME]))], TAG, 5),
        ([tags(**{GROUP_TAG: "servers"}), groups(("servers", "3", [ME]))], None, 3),
        # A group that holds the instance counts before its tag arrives, and one in no group is alone.
        ([ALONE, AMONG_OTHERS, AMONG_OTHERS], TAG, 3),
        ([ALONE, groups(("others", "3", ["i-0f"]), token="next"), groups()], TAG, 1),
    ],
)
def test_whose_size_counts(answers: list[tuple[int, str]], tag: tuple[str, str] | None, size: int) -> None:
    api = FakeApi(*answers)
    assert api.expected(tag) == size
    assert api.asked[-1].get("NextToken") == ("next" if size == 1 else None)


def test_tags_that_never_arrive_end_the_wait_and_say_which() -> None:
    with pytest.raises(HostFault, match=rf"after 120 s .*{ME} has consul-servers=other"):
        FakeApi(tags(**{TAG[0]: "other"})).expected()


@pytest.mark.parametrize(
    "trouble",
    [
        THROTTLED,
        (500, "<html>Internal Server Error</html>"),
        (503, "<Response><Errors><Error><Code>Unavailable</Code></Error></Errors></Response>"),
        ConnectionRefusedError("Connection refused"),
        DENIED,
    ],
)
def test_what_may_pass_is_tried_again(trouble: tuple[int, str] | OSError) -> None:
    api = FakeApi(trouble, trouble, tags(**IN_GROUP), trouble, tags(**IN_GROUP), groups(("servers", "3", [ME])))
    assert api.expected() == 3
    assert api.clock.slept[0] < api.clock.slept[1]


def test_a_role_without_the_rights_is_a_fault_long_before_the_deadline() -> None:
    api = FakeApi(DENIED)
    with pytest.raises(
        HostFault, match=r"DescribeTags: HTTP 403 .*UnauthorizedOperation: You are not authorized.*role needs ec2:"
    ):
        api.expected()
    assert 30 <= api.clock.time - 1000 < 40
    assert api.credentials.call_count > 1


def test_an_error_that_no_retry_helps_is_a_fault_at_once() -> None:
    api = FakeApi((400, IN_EC2.format("InvalidAction", "No")))
    with pytest.raises(HostFault, match=r"DescribeTags: HTTP 400 .*InvalidAction: No"):
        api.expected()
    assert api.clock.slept == []


@pytest.mark.parametrize(
    ("group", "size", "said"),
    [("others", "3", "there is no auto scaling group servers")]
    + [("servers", size, "desired capacity") for size in ("0", "", "-1", "many")],
)
def test_a_group_without_a_size_is_waited_for(group: str, size: str, said: str) -> None:
    with pytest.raises(Waiting, match=said):
        FakeApi(groups((group, size, [ME]))).desired_capacity("servers")
