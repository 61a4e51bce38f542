"""The certificates of listeners, from ACM or IAM."""

from moto.iam.models import iam_backends
from moto.utilities.utils import get_partition
lazy from moto.acm.models import AWS_ROOT_CA, acm_backends

from nomad_testkit.ec2.vpc.certificates import CertificateAuthority


class Certificates:
    """Finds certificates by ARN, and keeps them, so that a listener outlives the deletion of its certificate."""

    def __init__(self, account: str, region: str, ca: CertificateAuthority | None) -> None:
        self._account, self._region, self._ca = account, region, ca or CertificateAuthority("ACM")
        self._kept: dict[str, str] = {}

    def pem(self, arn: str) -> str | None:
        """Return a certificate with its chain and private key; None if there is none with this ARN."""
        if found := self._of_iam(arn) if ":iam:" in arn else self._of_acm(arn):
            self._kept[arn] = found
        return self._kept.get(arn)

    def _of_iam(self, arn: str) -> str | None:
        found = iam_backends[self._account][get_partition(self._region)].get_certificate_by_arn(arn)
        return found and "\n".join([found.cert_body, found.cert_chain or "", found.private_key, ""])

    def _of_acm(self, arn: str) -> str | None:

        found = acm_backends[self._account][self._region]._certificates.get(arn)
        if found is None:
            return None
        if found.type == "IMPORTED":
            # moto adds a made-up root to each chain.
            return b"\n".join([found.cert, found.chain.replace(AWS_ROOT_CA, b""), found.key, b""]).decode()
        if arn in self._kept:
            return self._kept[arn]
        # Everyone trusts what Amazon issues, and all hosts trust the cloud's CA.
        issued = self._ca.issue(list(dict.fromkeys([found.common_name, *found.sans])))
        return issued.cert_pem + issued.key_pem
