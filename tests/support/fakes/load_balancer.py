"""A TCP load balancer: ``load_balancer.py LISTEN PORT SERVER...`` passes each connection on to the next server.

Of plain HTTP it prints each request's line, and the SHA-256 of each token.
"""

import asyncio
import hashlib
import itertools
import os
import re
import sys
from contextlib import suppress

OWN, PORT, *SERVERS = sys.argv[1:]
TURNS = itertools.cycle(SERVERS)


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, *, shown: bool = False) -> None:
    with suppress(OSError):
        while data := await reader.read(65536):
            if shown:
                lines = re.findall(rb"([A-Z]+ /\S*) HTTP/1\.1\r\n", data)
                tokens = re.findall(rb"(?im)^X-\w+-Token: (.*)\r$", data)
                lines += [hashlib.sha256(token).hexdigest().encode() for token in tokens]
                os.write(1, b"".join(line + b"\n" for line in lines))
            writer.write(data)
            await writer.drain()
    writer.close()


async def _serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    for server in itertools.islice(TURNS, len(SERVERS)):
        with suppress(OSError):  # one that is down is left out
            behind = await asyncio.open_connection(server, int(PORT))
            await asyncio.gather(_copy(reader, behind[1], shown=True), _copy(behind[0], writer))
            return
    writer.close()


async def _main() -> None:
    async with await asyncio.start_server(_serve, OWN, int(PORT)) as listening:
        await listening.serve_forever()


asyncio.run(_main())
