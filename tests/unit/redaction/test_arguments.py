"""The item after a secret option is hidden in each notation of a list, and nothing else is."""

import pytest

from nomad_testkit.redaction import redact

# The marks enclose the secrets.
SECRETS = [
    'args = ["-password", "«Walrus42»"]',
    'args = ["-user", "ops", "--token","«walrus»", "--db-password", "«two words»", "-port", "80"]',
    "['--token', '«Walrus42»']",
    "('--client-secret', '«Wal\"rus»')",
    '["-password", "«Wal\\"rus»", "up"]',
    '["-password", "«-Walrus42»"]',
    '["-password", «12345678»]',
    'args = [\n  "-password",\n  "«Walrus42»",\n  "-v",\n]',
    'args = [\r\n  "-password", # of the database\r\n\r\n  // rotated\r\n  "«Walrus42»"\r\n]',
    '{"Args": [\n\t"--api-key",\n\t"«Walrus42»"\n]}',
    '{"spec": "args = [\\"-encrypt\\",\\n  \\"«Walrus42»\\"]"}',
    "[&quot;-password&quot;, &quot;«Walrus42»&quot;]",
    '+ args = [\n    + "-password",\n    + "«Walrus42»",\n  ]',
    '    "-password",\n  - "«Walrus42»",\n  + "«Walrus43»",\n  + "up",',
    '    "-password",\n  ~ "«Walrus42»" -> "«Walrus43»",',
    "args:\n  - --token\n  - «Walrus42»\n  - --verbose\n",
    "args:\n- -password # of the database\n- «two words» # rotated\n",
    "args:\n  - '--token'\n  - \"«Walrus42»\"",
    "args: [serve, --token, «Walrus42», --verbose]",
    'ARGS=("--token" "«Walrus42»")',
    "serve --token \\\n  «Walrus42» --verbose",
    'CMD ["redis-server", "--requirepass", "«Walrus42»"]',
    'command = "redis-cli"\nargs = ["-h", "db", "-a", "«Walrus42»"]',
    '["docker", "login", "-u", "ops", "-p", "«Walrus42»", "registry"]',
    "- curl\n- --user\n- «ops:Walrus42»",
]
LOOKALIKES = [
    'args = ["--token-file", "token.txt", "--token-ttl", "30m", "--password-stdin", "registry"]',
    'args = ["--token", "${NOMAD_TOKEN}", "-password", "$PASSWORD", "--secret", "{{ .Data.value }}"]',
    'args = ["--token", var.token, "-password", local.password]',
    'args = ["--token", "/secrets/token", "--password", "", "--no-password", "db"]',
    'args = ["--ask-password", "--verbose", "--encrypt", "true"]',
    'args = ["-p", "8080", "-a", "all", "-u", "ops"]',
    'names = ["password", "user", "token", "region"]',
    'tags = ["web-token", "public"]',
    'message = "pass --token", "or log in"',
    "pass --token, or set the variable",
    "args:\n  - --token\n  - $(TOKEN)\n  - --password\n  - --verbose\n",
    "args:\n  - --encrypt\nimage: web\n",
    "aliases:\n    - --password\n  - name: verbose\n",
    "usage: serve [--token] [--password, --user]",
]


@pytest.mark.parametrize("marked", SECRETS)
def test_the_item_after_a_secret_option_is_hidden(marked: str) -> None:
    expected = "(hidden)".join(part.rpartition("»")[2] for part in marked.split("«"))
    assert redact(marked.replace("«", "").replace("»", "")) == expected == redact(expected)


@pytest.mark.parametrize("text", LOOKALIKES)
def test_other_items_stay(text: str) -> None:
    assert redact(text) == text
