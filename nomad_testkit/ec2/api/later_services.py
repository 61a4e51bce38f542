"""Find and load the service of moto that handles a request, without its ways out of the cloud's process."""

import importlib
import logging
import sys
from types import SimpleNamespace
from typing import Any
from wsgiref.types import WSGIEnvironment

import requests
from moto.backends import get_backend, get_service_from_url
from moto.core import DEFAULT_ACCOUNT_ID
from moto.core.exceptions import ServiceException
from moto.core.responses import BaseResponse
from moto.moto_server.werkzeug_app import DomainDispatcherApplication, create_backend_app
from werkzeug.exceptions import HTTPException

from nomad_testkit.ec2.api.authorization import SERVICE
from nomad_testkit.ec2.api.errors import ApiError
from nomad_testkit.ec2.aws_services import REFUSED, SERVICES
from nomad_testkit.ec2.vpc.names import API_SERVICES

log = logging.getLogger(__name__)

_PACKAGES = {"antlr4": "antlr4-python3-runtime", "cfnlint": "cfn-lint", "graphql": "graphql-core"}
"""Those of moto's optional packages whose module has another name."""
_call_action = BaseResponse.call_action
_DISPATCHER = DomainDispatcherApplication(create_backend_app)


def moto_service(service: str, region: str, environ: WSGIEnvironment) -> str | None:
    """Return moto's name for the service of a request that is signed for `service`; None if it is not offered."""
    if service == "s3":
        # Not by the host's name: a bucket's name may contain s3-control.
        return "s3control" if environ["PATH_INFO"].startswith("/v20180820/") else service
    if service in API_SERVICES:
        return service
    if service in REFUSED or "." in service:
        return None
    request = {"HTTP_X_AMZ_TARGET": "_20120810", **environ, "HTTP_AUTHORIZATION": f"AWS4 //{region}/{service}/"}
    host = str(_DISPATCHER.infer_service_region_host(request, environ["PATH_INFO"]))
    name = get_service_from_url(f"https://{host}") if "." in host else host
    return None if name in API_SERVICES else name  # moto takes s3express and the like for S3


def load(service: str, name: str) -> bool:
    """Import moto's service `name` with our extensions; return whether moto has it.

    Raise NotImplementedError if it needs a package that is not installed.
    """
    try:
        get_backend(name)
    except ModuleNotFoundError as error:
        if str(error.name).startswith("moto."):
            return False
        raise _needs_package(service, error) from error
    for module in SERVICES[service].modules if service in SERVICES else ():
        importlib.import_module(f"{__package__}.{module}")
    _confine()
    return True


def call_action(response: Any) -> Any:
    """Answer a request as moto does, but report its crash in a service that only records as NotImplemented.

    An SDK retries HTTP 500, and Terraform does so for an hour.
    """
    try:
        return _call_action(response)
    except HTTPException, ServiceException, NotImplementedError, ApiError:
        raise
    except ModuleNotFoundError as error:
        raise _needs_package(response.service_name, error) from error
    except Exception as error:
        service = response.normalized_request.environ.get(SERVICE)
        if service in API_SERVICES or (service in SERVICES and SERVICES[service].acts):
            raise
        log.warning("moto's %s has failed", service, exc_info=True)
        reason = f"{type(error).__name__}: {error}"
        raise NotImplementedError(
            f"the embedded EC2 cannot answer this request: its {service} fails with {reason}"
        ) from error


def _needs_package(service: str, error: ModuleNotFoundError) -> NotImplementedError:
    module = str(error.name).partition(".")[0]
    package = _PACKAGES.get(module, module.replace("_", "-"))
    return NotImplementedError(
        f"the embedded EC2 needs the Python package {package} for {service}; install it beside nomad-testkit "
        f"(pip install {package}), and start again"
    )


def is_global(name: str) -> bool:
    """Whether a loaded service has no regions, such as Route 53."""
    return "us-east-1" not in get_backend(name)[DEFAULT_ACCOUNT_ID]


def _confine() -> None:
    """Keep moto from sending requests, as SNS and Firehose would, and from running Lambda functions in Docker."""
    for name, module in list(sys.modules.items()):
        if name.startswith("moto.") and name.endswith(".models") and vars(module).get("requests") is requests:
            vars(module)["requests"] = SimpleNamespace(post=_drop, request=_drop, exceptions=requests.exceptions)
    if functions := sys.modules.get("moto.awslambda.models"):
        functions.LambdaFunction._invoke_lambda = _skip_function
        functions.LambdaBackend.invoke = _refuse_function


def _drop(*_: Any, **__: Any) -> None:
    log.info("a delivery over HTTP was dropped: the cloud sends no requests")


def _skip_function(function: Any, event: Any = None) -> tuple[str, bool, str]:
    """Fail an invocation by another service, which does not fail the call that caused it."""
    log.info("the function %s was not run: the cloud runs no code", function.function_name)
    return "this cloud runs no functions", True, ""


def _refuse_function(*_: Any, **__: Any) -> None:
    raise NotImplementedError("this cloud stores Lambda functions, but does not run them")
