"""The redactor's corpus: lines with secrets, and lines that only look like it."""

import time

import pytest

from nomad_testkit.redaction import redact

UUID = "7d1c0a5e-9b64-4c2f-8e21-3f5a6b7c8d9e"
HEX = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"

# The marks enclose the secrets.
SECRETS = f"""
token = "«b1gs33cr3t»"
token = «5f3cd0b2»
passwd: «1letmein»
msg="token: «abcdefghijk=»" level="info"
["token: «abcdefghijk=»","next"]
token: secret_id="«5f3cd0b2»"
Error resolving token: error="bad password=«1letmein»"
password: «12345678»
{{"password": "«4dmin»", "user": "ops"}}
  AWS_SECRET_ACCESS_KEY=«9wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY» PATH=/bin
AWS Access Key ID [None]: «AKIAIOSFODNN7EXAMPLE»
UnauthorizedOperation: «ASIAY34FZKBOKMUTVV7A» is not authorized to perform: ec2:DescribeInstances
"AccessKeyId": "«ASIAY34FZKBOKMUTVV7A»", "SecretAccessKey": "«3dQ+/aZ9»"
{{"Token": "«IQoJb3JpZ2luX2VjEJr//////////wEaCXVz»"}}
<SecretAccessKey>«wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY»</SecretAccessKey><Expiration>2026-12-01T02:00:04Z</Expiration>
«AKIAIOSFODNN7EXAMPLE», «wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY»
curl -H 'Authorization: Bearer «8f2e.77-x»' http://127.31.0.4:4646/v1/jobs
sent Bearer «4242deadbeef» to 172.31.16.5
authorization: Basic «b3BzOmh1bnRlcjI=»
X-Consul-Token: «{UUID}»
GET /v1/kv/web?recurse=true&token=«{UUID}»&stale=true
postgres://app:«hunter2»@db.internal:5432/web
redis://:«p@ss-w0rd»@127.0.0.1:6379
https://«ghp_16C7e42F292c6912E7710c838347Ae178B4a»@github.com/acme/web.git
api_key=«0a1b2c3d»
docker login -u ops -p «Walrus42!» registry.internal
redis-cli -h db -a «Walrus42!» ping
requirepass «Walrus42!»
CREATE USER app WITH PASSWORD '«Walrus42!»';
htpasswd -b /etc/nginx/users ops «Walrus42!»
"apiKey": "«live-1234»",
export CONSUL_HTTP_TOKEN=«{UUID}»
Secret ID    = «{UUID}»
SecretID:         «{UUID}»
2026-12-01T02:00:04.120Z [DEBUG] agent: joined with encrypt = "«pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=»"
run-consul --server --gossip-encryption-key «pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=» --datacenter dc1
+ consul acl set-agent-token default «{UUID}»
ops:«$6$rounds=4096$saltsalt$qFmFH.bQmmtXzyBY0s9v7Oicd2z4XSIecDzlB5KiA2/jctKu9YterLp8wwnSq.qc»:19000:0:99999:7:::
Initial Root Token: «hvs.CAESIJlWh0qXc1Ju3rYzEXAMPLE»
cookie: session=«eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJvcHMifQ.c2lnbmF0dXJl»
machine db login ops password «s3cr3t!»
terraform apply -var 'db_password=«2nd,try;»' -auto-approve
{{\\"client_secret\\": \\"«9-lives»\\", \\"ttl\\": 30}}
hmac_key: «00112233445566778899aabbccddeeff»
https://s3.amazonaws.com/b/k?X-Amz-Expires=60&X-Amz-Signature=«{HEX}»
Authorization: AWS4-HMAC-SHA256 Credential=«AKIAIOSFODNN7EXAMPLE»/20261201/us-east-1/ec2/aws4_request, Signature=«{HEX}»
{{"Name": "DB_PASSWORD", "Value": "«hunter2»"}}
[agent] the token «{UUID}» is unknown
private_key = "-----BEGIN EC PRIVATE KEY-----«\\nMHcCAQEEIIrYSSNQFaA2Hwf1duRSxKtL\\n»-----END EC PRIVATE KEY-----"
cloud-init[412]: «MHcCAQEEIIrYSSNQFaA2Hwf1duRSxKtLYX5CB04fSeQ6tF1aY/PuoAoGCCqGSM49»
curl -u ops:«hunter2» https://consul.example:8501/v1/status/leader
CONSUL_LICENSE=«02MV4UU43BK5HGYYTOJZWFQMTMNNEWU33JJVVGM3KPK5EXUT2UNNHEMUTZMVNFTKMI»
vault_token=«s.7Kq3vX9ZpL2mN8bR4tY6wE1u»
password: «correct»
ssh_passphrase=«topsecret»
mysqldump -u root -p«hunter2» web
the password is «hunter2», said ops; pass: «w1nter»
CONSUL_HTTP_AUTH=«ops:hunter2» consul members
auth = "«ops:hunter2»"
Unseal Key 1: «0fKcP9hZ3q»
initial_management = "«{UUID}»"
InvalidClientTokenId: «AKIA...MPLE»
db_password_old: «w1nter», token_value_2=«0x77aa»
  plain_text_passwd: '«0riole»'
&quot;token&quot;: &quot;«7up»&quot;
Login(password=SecretStr('«0riole»'), token=Secret("«b1gs33cr3t»"), user="ops")
password=«$2y$10$N9qo8uLOickgx2ZMRZoMye»
"""

LOOKALIKES = f"""
token_ttl = 30m
token = get_secret("nomad/bootstrap"), password = Secret(value), TOKEN=$NOMAD_TOKEN
token_policies = ["agent-read", "node-write"]
"enable_token_persistence": true,
"encrypt_verify_incoming": true, "encrypt_verify_outgoing": true
encrypt = true
password policy: at least 12 characters
password_min_length = 12
passwd --status root
secret_file = "/etc/nomad-testkit/consul-gossip.key"
CONSUL_HTTP_TOKEN_FILE=/root/.local/state/nomad-testkit/runs/nt-20261201-938f04/secrets/consul-management.token
token = var.consul_token
password: ${{DB_PASSWORD}}
NOMAD_TOKEN=$NOMAD_TOKEN nomad status
use --token to authenticate, or --token-file FILE
  --acl-agent-token TOKEN  the agent's own token
def login(user: str, password: str, token: str | None = None) -> None:
token = os.environ["NOMAD_TOKEN"]
[ERROR] agent.http: Request error: error="ACL token not found"
[ERROR] agent.acl: Error resolving token: error="Error communicating with the ACL Datacenter: No cluster leader"
[ERROR] client.vault: failed to renew token: error=
[WARN] agent: cannot use token: reason="it has expired"
[WARN] agent: Node info update blocked by ACLs: accessorID="anonymous token"
Accessor ID  = {UUID}
{{"ID": "{UUID}", "Name": "web.group[0]", "NodeID": "{UUID[::-1]}"}}
Allocation "{UUID[:8]}" created: node "{UUID[9:13]}{UUID[14:18]}", group "web"
{HEX}  nomad_1.6.1_linux_amd64.zip
commit 4b825dc642cb6eb9a060e54bf8d69288fbee4904 (HEAD -> main)
github.com/hashicorp/serf v0.10.1 h1:Z1H2J60yRKvfDYAOZLd2MU0ND4AH/WDz7xYHDWQsIPY=
docker://debian:12@sha256:{HEX}
ami-0abcdef1234567890 i-7682504241001f637 eni-0a1b2c3d4e5f60718 vpc-0123456789abcdef0
Nomad v1.6.1 (515895c7690cdc72278018dc5dc58aca41204ccc)
arn:aws:sts::123456789012:assumed-role/nomad-servers/i-7682504241001f637
InstanceProfileId: AIPA2IBR7ZQXEXAMPLE00, RoleId: AROA2IBR7ZQXEXAMPLE00
"MetadataOptions": {{"HttpTokens": "required", "HttpPutResponseHopLimit": 1}}
"NextToken": "eyJNYXJrZXIiOiBudWxs", "ClientToken": "{UUID}"
X-aws-ec2-metadata-token-ttl-seconds: 21600
{{"SecretID": "", "Token": null, "EncryptKey": false}}
http://127.31.0.4:8500/ui/dc1/services and ssh://git@github.com:22/acme/web.git
Gossip Encryption: true, TLS-Outgoing: false
WWW-Authenticate: Bearer realm="consul", token_type: Bearer
-----BEGIN CERTIFICATE-----\\nMIIBszCCAVmgAwIBAgIQdTn6\\n-----END CERTIFICATE-----
ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIIrYSSNQFaA2Hwf1duRSxKtLYX5CB04fSeQ6tF1aY ops@desk
the file holds a -----BEGIN PRIVATE KEY----- block, expected a certificate
PASS: 12 tests, pass=3 fail=0, the password is required, tokens such as AKIA..., mysql -p
max_tokens: 4096, completion_tokens=512, 3 tokens: renewed
systemd[1]: Started systemd-ask-password-wall.path - Forward Password Requests to Wall Directory Watch.
sshd[311]: Accepted publickey for admin: ED25519 SHA256:uNiVztksCsDhcc0u9e8BrrGxt0Jgj3FmVBWO5ZMcGKo
token: permission denied
"publicKey": "MCowBQYDK2VwAyEAGb9ECWmEzf6FQbrBZ9w7lshQhqowtrbLDFw4rXAxZuE=", "key": "web/leader", "primary_key": "id"
PWD=/work OLDPWD=/ SHELL=/bin/bash
etag: "d41d8cd98f00b204e9800998ecf8427e", integrity: sha512-z4PhNX7vuL3xVChQ1m2AB9Yg5AULVxXcg/SpIdNs6c5H0NE8XYXysP==
    sudo: ["ALL=(ALL) NOPASSWD:ALL"]
cluster = Cluster(secrets=secrets, credentials=target.credentials, token=self.values.get(NAME))
self.token, self._secrets = credentials.session_token, secrets
header = f"Credential={{scope}}, token: {{token}}"
WRONG_TOKEN = "the session token is not the key's"
Unpacking passwd:amd64 (1:4.13+dfsg1-1+deb12u2) over (1:4.13+dfsg1-1+deb12u1) ...
access_key=metadata['access_key'], token=new_token(), PublicKeyMaterial=public_key
arn:aws:secretsmanager:us-west-2:123456789012:secret:MyTestDatabaseSecret-a1b2c3
what looks like a secret: private keys, tokens of well-known forms
password: (hidden), token: "(hidden)", secret_key     ****************MPLE shared-credentials-file
"""


def lines(text: str) -> list[str]:
    return [line.replace("\\\\", "\\") for line in text.strip().splitlines()]


@pytest.mark.parametrize("marked", lines(SECRETS))
def test_a_secret_goes_and_all_around_it_stays(marked: str) -> None:
    text = marked.replace("«", "").replace("»", "")
    expected = "(hidden)".join(part.rpartition("»")[2] for part in marked.split("«"))
    assert redact(text) == expected
    assert redact(expected) == expected
    assert redact(f"quiet\n{text}\nquiet") == f"quiet\n{expected}\nquiet"


@pytest.mark.parametrize("text", lines(LOOKALIKES))
def test_what_only_looks_like_a_secret_stays(text: str) -> None:
    assert redact(text) == text


PIECES = ["a", "token", "token=", "token: {", '{"a":', "curl ", "://a:", "pass ", "x=(", "AKIA ", '"-token", "']


@pytest.mark.parametrize("piece", [*PIECES, "-----BEGIN PRIVATE KEY-----\n"])
def test_a_long_text_takes_no_more_time_for_each_character(piece: str) -> None:
    def seconds(length: int) -> float:
        text = (piece * length)[:length]
        began = time.process_time()
        redact(text)
        return time.process_time() - began

    redact("token=x")
    assert seconds(160_000) < 40 * seconds(10_000) + 0.5  # 16 times, or 256 where it grows with the square


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('tokens = ["b1gs33cr3t", "5f3cd0b2"]', 'tokens = ["(hidden)"]'),
        ("password: |\n  first-line\n  second-line\nuser: ops", "password: |\n  (hidden)\nuser: ops"),
    ],
    ids=["list", "block"],
)
def test_a_secret_in_another_shape_goes(text: str, expected: str) -> None:
    assert redact(text) == expected == redact(expected)
