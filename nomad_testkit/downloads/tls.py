"""Verify certificates as curl and Go do. Python's strict rules refuse the CAs of several inspecting proxies."""

import ssl
from pathlib import Path


def tls_context(cafile: Path | None = None) -> ssl.SSLContext:
    """Return a client's context that trusts the CAs in a file, or else those of this machine."""
    context = ssl.create_default_context(cafile=cafile)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context
