"""moto's SQS, with long polls that do not block the cloud's API, and queues that Terraform destroys at once."""

import time
from typing import Any

from moto.ec2.models import ec2_backends
from moto.sqs.exceptions import QueueDoesNotExist
from moto.sqs.models import Queue
from moto.sqs.responses import SQSResponse

from nomad_testkit.ec2.stand_in import USER_AGENT

_POLL = 0.1  # seconds
_delete_queue = SQSResponse.delete_queue


def _wait_for_messages(queue: Any, timeout: float) -> None:
    """Let other requests in for a moment; moto calls this again until it has a message or the poll ends."""
    ec2: Any = ec2_backends[queue.account_id][queue.region]
    with ec2.hardware.lock.released():
        time.sleep(_POLL)


def _delete_queue_at_once(response: Any) -> Any:
    """Answer DeleteQueue; Terraform's provider is told that the queue is gone.

    After a success it would ask for two minutes whether the queue stays deleted, as it has to on AWS.
    """
    answer = _delete_queue(response)
    if "terraform-provider-aws/" in response.normalized_request.environ.get(USER_AGENT, ""):
        raise QueueDoesNotExist
    return answer


Queue.wait_for_messages = _wait_for_messages
SQSResponse.delete_queue = _delete_queue_at_once
