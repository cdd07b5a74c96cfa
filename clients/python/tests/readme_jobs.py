"""Uses an example of the README about jobs, which is in the file NAME.example: readme_jobs.py SCENARIO NAME."""

import datetime
import pathlib
import queue
import threading
import time

import latchkey
from common import expect, name, scenario

handled = queue.SimpleQueue()


class Agent(latchkey.Agent):
    def work(self, queue, handler):
        """Lets the example end, so that a scenario can call its functions."""
        self.start_worker = threading.Thread(target=super().work, args=(queue, handler), daemon=True).start


class App:
    """Has Flask's decorators, which return their function."""

    def get(self, path):
        return lambda view: view

    post = get


def reports():
    started, status = example["start_report"]()
    expect.assertEqual(status, 202)
    expect.assertEqual(example["poll_report"](started["id"])["state"], "ready")
    agent.start_worker()
    agent.wait(name, started["id"])
    expect.assertEqual(example["poll_report"](started["id"]), {"state": "done", "result": {"url": "/2027-01"}, "error": None})
    expect.assertEqual(example["poll_report"]("7")[1], 404)


def reindex():
    for _ in range(3):
        example["edited"]("readme")
    agent.enqueue(name, "last", group="readme", delay=1)
    agent.start_worker()
    expect.assertEqual([handled.get(), handled.get()], ["readme", "last"])


def digests():
    def expect_nine_in_tokyo():
        due = example["next_run"]("acme", "ada")
        expect.assertEqual(due.time(), datetime.time(0))
        expect.assertTrue(time.time() - 300 < due.timestamp() < time.time() + 25 * 3600, due)

    tokyo = {"user": "ada", "schedule": "CRON_TZ=Asia/Tokyo 0 9 * * *"}
    example["put_schedule"]("globex", "ada", "0 7 1 1 *")
    example["put_schedule"]("acme", "ada", "CRON_TZ=Europe/London 0 9 * * *")
    example["put_schedule"]("acme", "ada", tokyo["schedule"])
    expect.assertRaises(latchkey.Refused, example["put_schedule"], "acme", "ada", "at nine")
    expect_nine_in_tokyo()
    expect.assertEqual(example["list_schedules"]("acme"), [tokyo])

    now = agent.enqueue(name, tokyo, key="acme/ada", tenant="acme", replace=True, keep_result=3600)
    agent.start_worker()
    agent.wait(name, now)
    expect.assertEqual(handled.get(), "ada")
    expect_nine_in_tokyo()
    expect.assertEqual(example["list_schedules"]("acme"), [tokyo])

    example["delete_schedule"]("acme", "ada")
    expect.assertRaises(latchkey.NotFound, example["next_run"], "acme", "ada")


agent = Agent(timeout=300)
example = {
    "agent": agent,
    "app": App(),
    "latchkey": latchkey,
    "render": lambda month: "/" + month,
    "reindex": handled.put,
    "send_digest": handled.put,
}
exec(pathlib.Path(name + ".example").read_text(), example)
globals()[scenario]()
