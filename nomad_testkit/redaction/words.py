"""The replacement of secrets, and words that are not secrets."""

import re

HIDDEN = "(hidden)"

ALREADY_HIDDEN = re.compile(
    r"(?i)^(?:\((?:hidden|not shown|sensitive(?: value)?|redacted|known after apply|unset|none)\)?"
    r"|<(?:hidden|redacted|sensitive|secret|masked|unset|none)>?|\[(?:hidden|redacted|filtered|masked)\]?"
    r"|\[?redacted\]?|[*•x.…]{3,}[\w+/=-]{0,4})$"
)
"""A value that a tool has masked; the last four characters may remain, as with the AWS CLI."""


def words(text: str) -> frozenset[str]:
    return frozenset(text.split())


PLAIN = words(
    """
    true false null nil none yes no on off 0 1 undefined unset set empty missing invalid expired required optional
    denied unknown absent present ok valid changed unchanged created deleted updated rotated renewed revoked used
    enabled disabled mandatory default auto failed rejected accepted read write
    str string int bytes bool float any object secret secretstr list map dict number text
    amd64 arm64 armhf i386 all
    """
)
"""States of a secret, types, and the architectures of the package passwd."""

PROSE = words(
    """
    not no is was are has have had must may should can cannot could will with without for from to of in on at by and or
    the a an this that these those too does did do be been it its if when where which who only all any every each more
    less than found failed error permission
    """
)
"""Words that continue a sentence."""
