"""Works on the queue "mail", and publishes each result to the topic "sent"."""

import os
import pathlib
import signal
import sys
import threading

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "clients" / "python"))  # in place of pip install
import latchkey  # noqa: E402

agent = latchkey.Agent(os.environ.get("AGENT"))


def send(job: latchkey.Delivery) -> None:
    to = job.value["to"]
    job.check()  # before each side effect
    agent.publish("sent", f"sent to {to}", max_age=3600, idempotency_key=job.uid)


stop = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stop.set())
agent.work("mail", send, stop=stop)
