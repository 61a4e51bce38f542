"""What a secret looks like: one table for the redactor, the search of an image, and the audit.

grep runs the rows for IMAGE and AUDIT on hosts, so those must be extended regular expressions, as must the constants.
"""

UUID = "[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}"
"""The form of the agents' tokens, but also of their ids."""
KEY_LABEL = "[A-Z0-9 ]*PRIVATE KEY"
"""What follows BEGIN and END in a private key."""

OUTPUT, IMAGE, AUDIT = 1, 2, 4
"""Who looks for a format. The redactor hides what may be a secret, and finds named values by `names`. An image has
source code and manuals, so only a complete value counts. The audit reads an agent's own files, where less is proof."""

_IS, _IS_LOOSELY = r"""["']?\s*[=: ]\s*["']?""", r""""?[ =:]+["']?"""
_BASE64 = "[A-Za-z0-9+/]"
_ACL_NAMES = "token|TOKEN|Secret ?ID|management|master|agent|default|recovery|replication"
_FORMATS = {
    "a private key": (
        (IMAGE, rf"^\s*-----BEGIN {KEY_LABEL}-----\s*$|PRIVATE KEY-----\\n{_BASE64}{{20}}"),
        (AUDIT, f"-----BEGIN {KEY_LABEL}-----"),
        (OUTPUT, "AGE-SECRET-KEY-1[A-Z0-9]{20,}"),
    ),
    "an AWS credential": (
        (IMAGE | AUDIT, f"(secret_access_key|SECRET_ACCESS_KEY){_IS}{_BASE64}{{40}}"),
        (IMAGE, r"\bA[KS]IA[A-Z0-9]{16}\b"),  # a key's id
        (OUTPUT, "(AKIA|ASIA|ABIA|ACCA)[A-Z0-9]{16}(?![A-Za-z0-9])"),
        (OUTPUT, r"A[KS]IA([A-Z0-9]{2,15}(\.{2,}|…|\*{3,})[A-Z0-9]*|(\.{2,}|…|\*{3,})[A-Z0-9]{2,})"),  # shortened
        (OUTPUT, r"(IQoJb3JpZ2lu|FwoGZXIvYXdz|FQoGZXIvYXdz|AQoDYXdz)[A-Za-z0-9+/=%]{8,}(\.{2,}[A-Za-z0-9+/=]*|…)?"),
    ),
    "a gossip key": (
        (IMAGE | AUDIT, f"(encrypt|ENCRYPT|(gossip|GOSSIP)[A-Za-z_-]*){_IS}({_BASE64}{{43}}=|{_BASE64}{{22}}==)"),
        (AUDIT, f"encrypt(_key|-key)?{_IS_LOOSELY}{_BASE64}{{22,43}}={{1,2}}"),
    ),
    "a token": (
        (IMAGE, f"(token|Token|TOKEN|Secret ?ID){_IS}{UUID}"),
        (AUDIT, rf"({_ACL_NAMES}){_IS_LOOSELY}({UUID}|hv[sb]\.[A-Za-z0-9])"),
        (IMAGE | AUDIT, r"\bhv[sb]\.[A-Za-z0-9_-]{24}"),  # Vault
        (OUTPUT, r"hv[sbr]\.[A-Za-z0-9_-]{16,}|[A-Za-z0-9]{14}\.atlasv1\.[A-Za-z0-9_=-]{30,}"),  # and HCP Terraform
        (OUTPUT, r"eyJ[A-Za-z0-9_-]{6,}\.eyJ[A-Za-z0-9_-]{4,}(\.[A-Za-z0-9_-]*)?"),  # a JSON web token
        (OUTPUT, "gh[pousr]_[A-Za-z0-9]{20,}|github_pat_[A-Za-z0-9_]{20,}|glpat-[A-Za-z0-9_-]{16,}"),
        (OUTPUT, r"xox[abprs]-[A-Za-z0-9-]{10,}|https://hooks\.slack\.com/services/[\w/]{20,}"),
        (OUTPUT, "sk_(live|test)_[A-Za-z0-9]{16,}|AIza[A-Za-z0-9_-]{30,}|npm_[A-Za-z0-9]{30,}|pypi-[A-Za-z0-9_-]{30,}"),
        (OUTPUT, "0[12]MV4UU43BK5[A-Z0-9=]{10,}"),  # a licence of Consul or Nomad
    ),
}
SAMPLES = {IMAGE: "EXAMPLE|0{8}-0{4}-0{4}", AUDIT: "(access_key|ACCESS_KEY|gossip|GOSSIP|^hv).*(EXAMPLE|[xX]{16})"}
"""Matches that do not count: the keys in AWS's documentation, the id of Consul's anonymous token, and placeholders."""


def formats(reader: int) -> dict[str, str]:
    """Return the pattern of each kind of secret that OUTPUT, IMAGE or AUDIT looks for."""
    chosen = {kind: [pattern for readers, pattern in rows if readers & reader] for kind, rows in _FORMATS.items()}
    return {kind: "|".join(patterns) for kind, patterns in chosen.items() if patterns}
