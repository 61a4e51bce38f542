"""Translate between the protocol Smithy RPC v2 CBOR, which new SDKs use for CloudWatch, and moto's query protocol."""

from __future__ import annotations

import io
import re
from http import HTTPStatus
from typing import Any
from urllib.parse import urlencode
from wsgiref.types import WSGIEnvironment

from botocore.model import DenormalizedStructureBuilder
from botocore.parsers import create_parser
from botocore.serialize import create_serializer
from moto.core.utils import get_service_model
from werkzeug.wrappers import Response

_PROTOCOL = "smithy-rpc-v2-cbor"
_HEADERS = {"smithy-protocol": "rpc-v2-cbor", "Content-Type": "application/cbor"}
_PATH = re.compile(r"/service/GraniteServiceVersion20100801/operation/(\w+)")
_ERROR = (
    DenormalizedStructureBuilder()
    .with_members({name: {"type": "string"} for name in ("__type", "message")})
    .build_model()
)


def cbor_operation(environ: WSGIEnvironment) -> Any:
    """Return botocore's model of the operation that a request calls by CBOR; None for other requests."""
    path = _PATH.fullmatch(environ["PATH_INFO"]) if "HTTP_SMITHY_PROTOCOL" in environ else None
    if path is None or path[1] not in (model := get_service_model("cloudwatch")).operation_names:
        return None
    return model.operation_model(path[1])


def to_query(operation: Any, environ: WSGIEnvironment, body: bytes) -> None:
    """Rewrite a request as a query."""
    params = _parse(_PROTOCOL, HTTPStatus.OK, body, operation.input_shape)
    request = create_serializer("query", include_validation=False).serialize_to_request(params, operation)
    form = urlencode(request["body"]).encode()
    environ.update(PATH_INFO="/", RAW_URI="/", REQUEST_URI="/", CONTENT_LENGTH=str(len(form)))
    environ.update({"CONTENT_TYPE": "application/x-www-form-urlencoded", "wsgi.input": io.BytesIO(form)})


def to_cbor(operation: Any, response: Response) -> Response:
    """Translate the response to a query."""
    shape, headers = operation.output_shape, dict(_HEADERS)
    result = _parse("query", response.status_code, response.get_data(), shape)
    if error := result.get("Error"):
        modeled = operation.service_model.shape_for_error_code(error["Code"])
        shape, result = _ERROR, {"__type": modeled.name if modeled else error["Code"], "message": error.get("Message")}
        headers["x-amzn-query-error"] = f"{error['Code']};{error.get('Type') or 'Sender'}"
    serializer: Any = create_serializer(_PROTOCOL, include_validation=False)
    # botocore serializes only requests by its public methods.
    body = bytes(serializer._serialize_body_params(result, shape)) if shape else b""
    return Response(body, response.status_code, headers)


def _parse(protocol: str, status: int, body: bytes, shape: Any) -> dict[str, Any]:
    parsed: Any = create_parser(protocol).parse({"status_code": status, "headers": _HEADERS, "body": body}, shape)
    return {name: value for name, value in parsed.items() if name != "ResponseMetadata"}
