"""Trust in the cloud's certificate: every program on a host has it, and no image made of a host."""

import re

from nomad_testkit.ec2.machines.image_root import ImageRoot

_BUNDLES = {
    "etc/ssl/certs/ca-certificates.crt": "usr/local/share/ca-certificates",
    "etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem": "etc/pki/ca-trust/source/anchors",
    "var/lib/ca-certificates/ca-bundle.pem": "etc/pki/trust/anchors",
}
"""The bundle of trusted certificates on Debian, Fedora and SUSE, and the folder for additions to it."""
CERTIFICATES = next(iter(_BUNDLES))
"""The bundle on a Debian host."""
_OPENSSL = "usr/lib/ssl/cert.pem"
"""What Python and other programs with OpenSSL read. Debian leaves it out, and they find single certificates by hash."""
_CERTIFICATE = "nomad-testkit-cloud.crt"
_UNITS = "etc/systemd/system.conf.d/50-cloud-ca.conf"
_SUDO = "etc/sudoers.d/nomad-testkit-cloud"
ENVIRONMENT = "etc/environment"
_NAMED = re.compile(r"""^\s*(?:export\s+)?(\w*(?:CA_BUNDLE|CERT_FILE|CA_CERTS))=["']?/([^"'\s]+)""", re.MULTILINE)
"""A variable in it by which an image names a bundle of its own."""
INJECTED = (_OPENSSL, _UNITS, _SUDO, *(f"{folder}/{_CERTIFICATE}" for folder in _BUNDLES.values()))
"""The files that only a host has, not the images made of it."""


def trust(root: ImageRoot, certificate: str) -> None:
    """Let all programs on a host's disk trust a certificate."""
    bundle = next((name for name in _BUNDLES if root.is_file(name)), CERTIFICATES)
    root.write(f"{_BUNDLES[bundle]}/{_CERTIFICATE}", certificate)
    trusted = (root.read(bundle) or "") + certificate
    root.write(bundle, trusted)
    if bundle == CERTIFICATES and not root.is_link(_OPENSSL):
        root.write(_OPENSSL, trusted)
    variables = _variables(bundle)
    root.write(_UNITS, f"[Manager]\nDefaultEnvironment={' '.join(variables)}\n")
    names = " ".join(variable.partition("=")[0] for variable in variables)
    root.write(_SUDO, f'Defaults env_keep += "{names}"\n', mode=0o440)
    own = root.read(ENVIRONMENT) or ""
    named = {variable: name for variable, name in _NAMED.findall(own) if root.is_file(name)}
    for name in set(named.values()) - {bundle}:
        root.write(name, (root.read(name) or "") + certificate)
    added = [line for line in variables if line.partition("=")[0] not in named]
    root.write(ENVIRONMENT, "\n".join([*own.splitlines(), *added]) + "\n")


def distrust(root: ImageRoot, certificate: str) -> None:
    """Undo `trust` in an image made of the host, except for the files in `INJECTED`."""
    own = root.read(ENVIRONMENT, follow=False) or ""
    for name in {*_BUNDLES, *(name for _, name in _NAMED.findall(own))}:
        _cut(root, name, certificate)
    for bundle in _BUNDLES:
        for variable in _variables(bundle):
            _cut(root, ENVIRONMENT, f"{variable}\n")


def _variables(bundle: str) -> tuple[str, ...]:
    """Return settings for programs with certificates of their own: boto3 and awscli from PyPI, and those of Node.js.

    AWS_CA_BUNDLE is not among them: AWS's SDK for Go refuses it in programs that have an HTTP client of their own, such
    as Nomad since version 1.9.5. Programs in Go read the bundle anyway.
    """
    return f"REQUESTS_CA_BUNDLE=/{bundle}", f"NODE_EXTRA_CA_CERTS=/{_BUNDLES[bundle]}/{_CERTIFICATE}"


def _cut(root: ImageRoot, name: str, text: str) -> None:
    """Remove a text from a file."""
    content = root.read(name, follow=False)
    if text and content is not None and text in content:
        root.write(name, content.replace(text, ""))
