"""The frames in which Nomad streams a file: JSON objects, one after the other."""

import base64
import json

from nomad_testkit.errors import AgentApiError


def data_of_frames(text: str, url: str) -> bytes:
    """Join the data of all frames. Raises AgentApiError for anything else: Nomad appends a late error as plain text.

    >>> data_of_frames('{"Data":"b25l"}{}{"Data":"IQ=="}', "")
    b'one!'
    """
    decoder, position, parts = json.JSONDecoder(), 0, []
    while position < len(text):
        if text[position].isspace():
            position += 1
            continue
        try:
            frame, end = decoder.raw_decode(text, position)
            parts.append(base64.b64decode(frame.get("Data") or ""))
        except ValueError, AttributeError:
            raise AgentApiError("nomad", url, 500, text[position : position + 500]) from None
        position = end
    return b"".join(parts)
