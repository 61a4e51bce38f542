"""What Terraform needs and moto's S3 lacks, such as the tags that version 6 of the provider sends with CreateBucket."""

from typing import Any
from xml.etree import ElementTree

from moto.s3.exceptions import MalformedXML
from moto.s3.models import FakeDeleteMarker
from moto.s3.responses import S3Response

_put_bucket = S3Response._bucket_response_put
# moto calls it when it empties a bucket whose versioning is suspended, as Terraform leaves it before the destroy.
FakeDeleteMarker.dispose = lambda *_, **__: None


def listed_keys(body: str | bytes) -> list[str]:
    """List the keys in a request to DeleteObjects; at least one, or it raises moto's MalformedXML."""
    try:
        keys = [one.findtext("{*}Key", "") for one in ElementTree.fromstring(body).iterfind("{*}Object")]  # noqa: S314
    except ElementTree.ParseError:
        keys = []
    if not keys:
        raise MalformedXML
    return keys


def put_bucket_with_tags(response: Any, request: Any, bucket_name: str, querystring: Any) -> Any:
    """Answer a PUT of a bucket or its settings, in place of moto's own method."""
    new = bucket_name not in response.backend.buckets
    answer = _put_bucket(response, request, bucket_name, querystring)
    if new and response.body:
        listed = ElementTree.fromstring(response.body).iterfind("{*}Tags/{*}Tag")  # noqa: S314 (moto has parsed it)
        tags = {tag.findtext("{*}Key"): tag.findtext("{*}Value", "") for tag in listed}
        response.backend.put_bucket_tagging(bucket_name, tags)
    return answer
