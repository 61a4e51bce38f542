"""Shorten lists and texts for messages, and count things in them."""

from collections.abc import Sequence


def limited(items: Sequence[object], most: int, suffix: str = "") -> list[str]:
    """Return the first items as texts, and then one that counts the others.

    >>> limited("ab", 2), limited("abcd", 2, " errors")
    (['a', 'b'], ['a', 'b', 'and 2 more errors'])
    """
    texts = [str(item) for item in items[:most]]
    if len(items) > most:
        texts.append(f"and {len(items) - most} more{suffix}")
    return texts


def short_list(names: Sequence[str], most: int, separator: str = ", ") -> str:
    """Join the first names, and count the others.

    >>> short_list("ab", 2), short_list("abc", 2)
    ('a, b', 'a, b and 1 more')
    """
    more = f" and {len(names) - most} more" if len(names) > most else ""
    return separator.join(names[:most]) + more


def in_a_row(names: Sequence[str]) -> str:
    """Join names as a sentence does.

    >>> in_a_row("a"), in_a_row("abc")
    ('a', 'a, b and c')
    """
    return f"{', '.join(names[:-1])} and {names[-1]}" if len(names) > 1 else "".join(names)


def cut_end(text: str, width: int) -> str:
    """Shorten a text to a width.

    >>> cut_end("abcde", 5), cut_end("abcdef", 5)
    ('abcde', 'ab...')
    """
    return text if len(text) <= width else text[: width - 3] + "..."


def cut_middle(text: str, width: int, mark: str = " ... ") -> str:
    """Keep `width` characters from both ends of a text: a chain of Go errors ends with its cause.

    >>> cut_middle("abcd", 4), cut_middle("abcde", 4)
    ('abcd', 'ab ... de')
    """
    return text if len(text) <= width else text[: width // 2] + mark + text[-width // 2 :]


def counted(count: int, noun: str) -> str:
    """Return a number with its noun.

    >>> counted(1, "test"), counted(2, "test"), counted(2, "loss")
    ('1 test', '2 tests', '2 losses')
    """
    ending = "es" if noun.endswith("s") else "s"
    return f"{count} {noun}{'' if count == 1 else ending}"
