"""The session of all downloads."""

import ssl
from typing import Any

import requests
from requests.adapters import HTTPAdapter
from urllib3.util import create_urllib3_context


class _LenientAdapter(HTTPAdapter):
    """Verifies as `tls.tls_context` does, with the CAs that requests chooses."""

    def build_connection_pool_key_attributes(self, request: Any, verify: Any, cert: Any = None) -> Any:
        host, pool = super().build_connection_pool_key_attributes(request, verify, cert)
        context = create_urllib3_context()
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        return host, {**pool, "ssl_context": context}


def download_session() -> requests.Session:
    """Return a session that follows the environment's proxies and CA bundle."""
    session = requests.Session()
    session.mount("https://", _LenientAdapter())
    return session
