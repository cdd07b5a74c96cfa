"""The settings of Agent and AsyncAgent."""

from __future__ import annotations

import os

from ._inbox import Inbox
from ._link import TIMEOUT, link_to

TIMEOUT_MAX = 300.0  # half of the time for which the agent remembers an idempotency key


class BaseAgent:
    _inbox: type[Inbox]  # decides how a call waits

    def __init__(
        self, url: str | None = None, token: str | None = None, *, timeout: float = TIMEOUT,
        cacert: str | os.PathLike[str] | None = None,
    ) -> None:
        if not 0 < timeout <= TIMEOUT_MAX:
            raise ValueError(f"timeout={timeout!r} must be above 0 and at most {TIMEOUT_MAX:.0f} seconds")
        url = url or os.environ.get("LATCHKEY_AGENT_URL") or "http://127.0.0.1:2391"
        token = token or os.environ.get("LATCHKEY_AGENT_TOKEN") or ""
        if not cacert and url.strip().lower().startswith("https://"):
            cacert = os.environ.get("LATCHKEY_AGENT_CACERT", "").strip()
        cacert = os.path.abspath(cacert) if cacert else ""  # the file is read again, maybe after a change of directory
        self._link = link_to((url.strip(), token.lstrip("\ufeff").strip(), cacert))
        self._timeout = timeout
