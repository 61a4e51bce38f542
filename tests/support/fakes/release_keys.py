"""Keys that sign releases. Sequoia creates and uses them, since gpg would need gpg-agent; the real gpgv verifies."""

from pysequoia import Sig, SignatureMode, Tsk, sign


class SigningKeys:
    """OpenPGP keys, by name."""

    def __init__(self, *names: str) -> None:
        self._keys = {name: Tsk.generate(f"{name}@example.com") for name in names}

    def public(self, *names: str, armoured: bool = True) -> bytes:
        """Export public keys."""
        certificates = [self._keys[name].extract_certificate() for name in names]
        return b"".join(str(one).encode() if armoured else bytes(one) for one in certificates)

    def fingerprint(self, name: str) -> str:
        """Return the fingerprint of the subkey that signs."""
        return str(Sig.from_bytes(self.sign(b"", name)).issuer_fingerprint).upper()

    def sign(self, content: bytes, *names: str) -> bytes:
        """Return a detached signature by one or several keys."""
        signers = [self._keys[name].signer() for name in names]
        return b"".join(sign(signer, content, mode=SignatureMode.DETACHED, armor=False) for signer in signers)
