"""Make botocore, moto and its servers quicker, for whoever imports this.

Looked up only once is what they look up for each client or request. Servers notice their end at once.
"""

import functools
from typing import Any

import botocore.client
import botocore.session
import moto.backends
import moto.core.responses
from werkzeug.serving import BaseWSGIServer

import nomad_testkit.ec2.api.server

_SERVER: Any = nomad_testkit.ec2.api.server
_CREATOR: Any = botocore.client.ClientCreator
_create_class = _CREATOR._create_client_class
_classes: dict[tuple[str, str], type] = {}
_all_methods = moto.core.responses.method_names_from_class
_methods = functools.cache(lambda response, _attributes: _all_methods(response))
_modules = [*moto.backends.list_of_moto_modules()]


def _class_of(creator: Any, service: str, model: Any) -> type:
    """Have one class of clients for each service and version: each has hundreds of methods to make."""
    key = service, model.api_version
    if key not in _classes:
        _classes[key] = _create_class(creator, service, model)
    return _classes[key]


def _methods_of(response: type) -> list[str]:
    """Look again once a class has more attributes: the embedded EC2 adds calls to some at their first request."""
    return list(_methods(response, sum(len(vars(one)) for one in response.__mro__)))


for _module, _name, _quick in (
    (_CREATOR, "_create_client_class", _class_of),
    (_SERVER, "create_backend_app", functools.cache(_SERVER.create_backend_app)),  # it has no state
    (botocore.session, "create_loader", functools.cache(botocore.session.create_loader)),
    (moto.backends, "list_of_moto_modules", lambda: _modules),
    (moto.core.responses, "method_names_from_class", _methods_of),
):
    setattr(_module, _name, _quick)
BaseWSGIServer.serve_forever.__defaults__ = (0.01,)
