"""Judge the changes of an agent's effective configuration by what its files and flags set."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import replace

from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.losses import is_set
from nomad_testkit.baseline.record import AT_TIMES, Facts, Group, Value
from nomad_testkit.baseline.settings.agent_names import canonical, names_by_key, spelled, words_of
from nomad_testkit.baseline.settings.defaults import is_default, is_equal
from nomad_testkit.baseline.settings.values import Fate, is_empty, sentence
from nomad_testkit.baseline.sources.agents import VERSION, respelled
from nomad_testkit.baseline.units import with_unit
from nomad_testkit.redaction import HIDDEN, is_secret_name

_LABELLED = re.compile(r"(Client\.Host(Volumes|Networks)|Plugins|Services|Checks|Watches|KEKProviders)\.[^.]+\.")
"""Begins the keys of a block that comes and goes as a whole."""


class AgentSettings:
    """The configuration of one agent in two records."""

    def __init__(self, section: str, old: Group, new: Group) -> None:
        self._section, self._agent = section, section.partition(" ")[2]
        self._now = new.sections.get(section, {})
        self._before = respelled(old.sections.get(section, {}), self._now)
        self._had, self._has = old.written.get(section, {}), new.written.get(section, {})
        self._knows_files = bool(self._had and self._has)
        self._is_upgraded = self._before.get(VERSION) != self._now.get(VERSION)
        keys = {*self._before, *self._now} - {VERSION}
        self._old_names = names_by_key(self._agent, self._had, keys)
        self._new_names = names_by_key(self._agent, self._has, keys)
        self._names = self._old_names | self._new_names
        self._lost_names = [name for name, was in self._had.items() if was and not self._has.get(name)]

    def judged(self, group: str, changes: Sequence[Difference]) -> list[Difference]:
        """Return one difference for each edit. So far, a change is a loss if it has less than before."""
        changes = [*changes, *self._switched_by_default(group)]
        found = [self._judged(one) for one in changes if not is_equal(one.old, one.new)]
        kept: list[Difference] = []
        for one in sorted(found, key=self._rank):
            if not any(self._follows(one, cause) for cause in kept):
                kept.append(one)
        return [*kept, *self._lost_secrets(group)]

    def _rank(self, one: Difference) -> tuple[bool, ...]:
        """Put first what best stands for an edit; a block's name only repeats its label."""
        return not one.is_loss, one.key not in self._names, one.key.endswith(".Name")

    def _switched_by_default(self, group: str) -> Iterator[Difference]:
        """Yield the switches that were off, and that Nomad now reports as null although they are on."""
        for key in sorted(self._old_names):
            was_off = self._before.get(key) in (False, "false")
            if was_off and self._now and self._now.get(key) is None and is_default(self._agent, key, True):
                yield Difference(group, self._section, key, False, None, is_loss=True)

    def _lost_secrets(self, group: str) -> Iterator[Difference]:
        """Judge by their text the secrets of which the agent reports nothing. None has a default."""
        if not (self._knows_files and self._now):
            return
        keys = {name: key for key, name in self._old_names.items()}
        still_set = {canonical(self._agent, name) for name, value in self._has.items() if value}
        for name in self._lost_names:
            key = keys.get(name, "")
            # Consul reports a secret as hidden even if it is empty, and Nomad leaves its gossip key out.
            is_untold = self._now.get(key) == HIDDEN and is_secret_name(key) if self._agent == "consul" else False
            is_untold |= name in ("encrypt", "server.encrypt")
            has_moved = canonical(self._agent, name) in still_set or self._has.get(self._new_names.get(key, ""))
            if is_untold and not has_moved and self._had[name] != AT_TIMES:
                text = sentence(self._title(name), HIDDEN, None, Fate.EMPTY if name in self._has else Fate.UNSET)
                yield Difference(group, self._section, name, HIDDEN, None, is_loss=True, sentence=text)

    def _judged(self, one: Difference) -> Difference:
        if one.key == VERSION:
            both = f"{self._agent.title()} {one.old} -> {one.new}"
            return replace(one, sentence=both) if one.old and one.new else one
        fate = None if self._is_harmless(one) else self._fate(one)
        title = self._title(self._names.get(one.key) or spelled(one.key))
        old = self._value(one.key, one.old, self._had.get(self._old_names.get(one.key, "")))
        new = self._value(one.key, one.new, self._has.get(self._new_names.get(one.key, "")))
        if self._had.get(self._names.get(one.key, "")) == new:  # the same text has another effect
            old, new = self._value(one.key, one.old, None), self._value(one.key, one.new, None)
        if fate is None and self._is_upgraded and one.key not in self._names:
            if None in (one.old, one.new):
                one = replace(one, package=self._agent)
            elif self._knows_files:
                title = f"the default of {title}"
        return replace(one, is_loss=fate is not None, sentence=sentence(title, old, new, fate))

    def _is_harmless(self, one: Difference) -> bool:
        role = one.key.partition(".")[0]
        if role in ("Client", "Server") and self._before.get(f"{role}.Enabled") is False:
            return True
        if one.key not in self._new_names and is_default(self._agent, one.key, one.old) and not is_set(one.new):
            return True
        if self._is_upgraded and self._now and _is_retired(one.key, self._now):
            return True
        if self._is_upgraded and self._knows_files and one.key not in self._names:
            # It is a new default, unless the key of a lost setting is unknown.
            return set(self._lost_names) <= set(self._old_names.values())
        # The agents have several settings for some lists, such as the servers to join.
        added = self._new_names.keys() - self._old_names.keys()
        return isinstance(one.old, list) and any(
            self._now.get(key) == one.old != self._before.get(key) for key in added
        )

    def _fate(self, one: Difference) -> Fate | None:
        was_set = bool(self._had.get(self._old_names.get(one.key, "")))
        text = self._has.get(self._new_names.get(one.key, ""))
        is_unset = bool(self._has) and text is None
        if was_set and is_unset:
            return Fate.UNSET
        if was_set and text == "":
            return Fate.EMPTY
        was_chosen = was_set or not (self._is_upgraded or (text and not is_set(one.old)))
        if was_chosen and one.old is not None and is_default(self._agent, one.key, one.new):
            return Fate.UNSET if is_unset and not self._had else Fate.DEFAULT
        # A limit of 0 is often none at all.
        is_new_choice = self._knows_files and not was_set and text == "0"
        return _fate_of(one.new) if one.is_loss and not is_new_choice else None

    def _follows(self, one: Difference, cause: Difference) -> bool:
        """Return whether a key has changed only with another, as the plugins' directory does with `data_dir`."""
        if one.key == f"{cause.key}HCL":
            return True
        if (block := _LABELLED.match(one.key)) and cause.key.startswith(block[0]):
            return not all(any(key.startswith(block[0]) for key in side) for side in (self._before, self._now))
        if one.key == VERSION or one.key in self._names or cause.key not in self._names:
            return False
        words = words_of(self._names[cause.key].rpartition(".")[2])
        return (self._knows_files or not one.is_loss) and not set(words).isdisjoint(words_of(one.key))

    def _title(self, name: str) -> str:
        if self._agent == "consul":
            return f"Consul's {name}"
        return re.sub(r"^(client|server)\.(?!enabled$)", "", name)

    def _value(self, key: str, reported: Value, text: Value) -> Value:
        """Prefer the team's notation."""
        if isinstance(text, str) and text[:1].isdigit() and not isinstance(reported, list):
            return text
        if key == "ConsulRaftElectionTimeout":  # it stands for raft_multiplier, which multiplies one second
            return str(reported).removesuffix("s")
        if isinstance(reported, bool) or not isinstance(reported, int | float):
            return reported
        number = with_unit(self._section, key, reported).removesuffix(".0")
        return re.sub(r" (h|s|ms)$", r"\1", number).replace(" min", "m")


def _fate_of(value: Value) -> Fate:
    """Name the loss that has left this value."""
    if value is None:
        return Fate.UNSET
    if is_empty(value):
        return Fate.EMPTY
    if isinstance(value, list):
        return Fate.FEWER
    return Fate.OFF if value in (False, "false", "0s") else Fate.DEFAULT


def _is_retired(key: str, now: Facts) -> bool:
    """Return whether an agent no longer has a setting: it reports one that is only unset, or its empty block."""
    parts = key.split(".")
    if any(".".join(parts[:length]) in now for length in range(1, len(parts) + 1)):
        return False
    # The agents' own names begin with a capital letter, and the first one that is missing tells whose name is gone.
    for length, part in enumerate(parts, 1):
        if not any(other.startswith(".".join(parts[:length]) + ".") for other in now):
            return part[:1].isupper()
    return False
