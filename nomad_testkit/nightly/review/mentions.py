"""Find the paths and environment variables that a text in any language mentions."""

import re

_REWRITES = (
    (r"(?m)^[ \t]*(#|//|(description|error_message) *=)(?!.*file\().*", ""),  # prose, unless it reads a file
    (r"""(replace\([^"\n]*,|split\(|join\()\s*["']\.["']|["']\.["']\.join""", ""),  # a dot that separates
    (r'(?m)^(module\b.*\{(?:.*\n(?!\}))*?\s*source\s*=\s*")([^"]*)', r"\1@module/\2/*.tf"),  # and not its README
    (r"\bpath\.(root|module|cwd)\b", r"@\1"),
    (r"\{\{ *template_dir *\}\}", "@root"),
    (r"\{\{ *pwd *\}\}|\$[({]?(PWD|pwd|CURDIR)\b[)}]?", "@cwd"),
    (r"abspath\((@\w+)\)", r"\1"),
    (r"dirname\((@\w+)\)", r"\1/.."),
    (r"\$\{(@[\w/.]+)\}", r"\1"),
    (r'fileset\(\s*"?([@\w./-]+)"?,\s*"', r'"\1/'),
)
_COMPUTED = re.compile(r'(\$\{[^{}\n]*\}|\$\([^()\n]*\)|\$\w+|\{\{[^{}\n]*\}\}|\{[\w,./*-]*\}|%[sdv]?)("(?=/))?')
_WILDCARD = re.compile(r"\?|\[[\w!^-]+\]")
_WORD = re.compile(r"[\w@*./+-]+")
_VALUE = re.compile(
    r"""(?m)(?:^|[=:(\[,]|[/-] )[ \t]*["']?([\w-]+|\.)["']?[ \t]*(?=[,)\]}#]| /|$)|"([\w-]+) [\w ]*[./]"""
)
_COMMAND = re.compile(r"\b(?:cp|scp|rsync|tar|zip|cat|cd|find|grep|for \w+ in|make|COPY|ADD|docker build) (.*)")
_IMPLIED = {
    r"(?m)^[ -]*hosts:": ("roles", "files", "templates", "vars", "group_vars", "host_vars", "ansible.cfg"),
    r"\bmake\b": ("Makefile",),
    r"\bgit (archive|bundle|ls-files)": (".",),
}
"""What Ansible, make and git read without being told."""
_IMPORT = re.compile(r"(?m)^[ \t]*(?:lazy +)?(?:from|import) \.*([\w.]+)")
_READ_BY_FUNCTION = re.compile(r'\b(?:template)?file\w*\(\s*("[^"\n]*")')
_READ_BY_PACKER = re.compile(r'\b(?:scripts?|sources?|playbook_files?)"?\s*[=:]\s*("[^"\n]*"|\[[^\]]*\])')
_TARGET = r"""(?:\w+ */ *)?f?["']?(?P<target>[\w$@{}./+-]+)["']?"""
_WRITES = (
    rf"(?:(?<![=-])>|\btee(?: -a)? | -o | --output[= ]|\btar -?c\w*f ) *\\?{_TARGET}",
    rf"""(?<![\w$@{{}}./+-]){_TARGET}\)*\.(?:write_text|write_bytes|touch|open\(["'][wax])""",
    rf"""\bopen\({_TARGET}, *(?:mode=)?["'][wax]""",
)
"""By a shell, by pathlib, and by Python's `open`."""
_CONSTANT = re.compile(r"""(?m)^[ \t]*(\w+) *=.*["']([\w./+-]+)["']\)?$""")
_VARIABLE = re.compile(r"""(?:\$\{?|env(?:iron(?:\.get)?)?[ (\[,"'`]+)([A-Za-z_]\w*)""")


def paths_in(text: str) -> set[str]:
    """Return the words that may be paths, with ``*`` for a computed part and ``@root`` for ``path.root``.

    >>> sorted(paths_in('script = "${path.root}/{a,b}/$OS.sh"'))
    ['@root/*/*.sh']
    """
    for pattern, replacement in _REWRITES:
        text = re.sub(pattern, replacement, text)
    inner = [found[1] for found in _COMPUTED.finditer(text) if re.search("""["' ]""", found[1])]
    text = _COMPUTED.sub("*", text) + "\n" + "\n".join(inner)
    words = {word for word in set(_WORD.findall(_WILDCARD.sub("*", text))) if re.search("[./@]", word)} - {"."}
    # A bare word, such as docs, counts only as a whole value or as the argument of a command that takes files.
    words.update(map("".join, _VALUE.findall(text)))
    words.update(word for word in _WORD.findall(" ".join(_COMMAND.findall(text))) if "*" not in word)
    words.update(name.replace(".", "/") + suffix for name in _IMPORT.findall(text) for suffix in ("", ".py"))
    words.update(name for pattern, names in _IMPLIED.items() if re.search(pattern, text) for name in names)
    return words


def absolute_paths_in(text: str, *, is_of_packer: bool) -> set[str]:
    """Return the absolute paths that HCL's functions read, and those that Packer uploads or runs.

    >>> sorted(absolute_paths_in('scripts = ["/a.sh", "b.sh"]\\ninline = ["/bin/true", file("/c")]', is_of_packer=True))
    ['/a.sh', '/c']
    """
    values = _READ_BY_FUNCTION.findall(text) + (_READ_BY_PACKER.findall(text) if is_of_packer else [])
    return set(re.findall(r'"(/[^"$]+)"', " ".join(values)))


def written_in(text: str) -> set[str]:
    """Return the base names of the files that a script or a test plainly writes by a relative path.

    >>> sorted(written_in('date > out/built; date > /etc/a\\nLIST = Path("../hosts.txt")\\nLIST.write_text("")'))
    ['built', 'hosts.txt']
    """
    constants: dict[str, str] = dict(_CONSTANT.findall(text))
    targets = [str(found["target"]) for pattern in _WRITES for found in re.finditer(pattern, text)]
    paths = [constants.get(target.strip("${}"), target) for target in targets]
    return {path.rpartition("/")[2] for path in paths if not path.startswith("/")}


def variables_in(text: str) -> set[str]:
    """Return the names that may be those of environment variables."""
    return set(_VARIABLE.findall(text))
