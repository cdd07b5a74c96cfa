"""A signal handler may raise, or call the client, at any point of a call. The scenario "interrupts" of caller.py runs these tests.

A trace function stands for the handler, and runs before each line of the client in turn.
"""

import contextlib
import itertools
import os
import subprocess
import sys
import threading
import unittest
import warnings
from unittest import mock

import latchkey

PACKAGE = os.path.dirname(latchkey.__file__)
PATIENCE = 60


def interrupt():
    raise KeyboardInterrupt


def at_each_line(call, handler):
    """Yields after each call, until one has ended before the handler's line."""
    for line in itertools.count():
        lines = itertools.count()

        def trace(frame, event, _):
            if not frame.f_code.co_filename.startswith(PACKAGE):
                return None
            if event == "line" and next(lines) == line:
                handler()
            return trace

        with contextlib.suppress(KeyboardInterrupt):
            sys.settrace(trace)
            try:
                call()
            finally:
                sys.settrace(None)
        yield
        if next(lines) <= line:
            return


class AtAnyPoint(unittest.TestCase):
    def setUp(self):
        warnings.filterwarnings("ignore", "coroutine .* was never awaited")  # an interrupt can precede its first line
        self.name = self.id()
        self.agent = latchkey.Agent(timeout=PATIENCE)
        witness = self.agent.lock(self.name + "-witness")
        self.addCleanup(witness.release)  # raises if the stream has broken

    def work_once(self):
        stop = threading.Event()
        jobs = []
        self.agent.work(self.name, lambda job: (jobs.append(job), stop.set()), stop=stop)
        return jobs[0]

    def test_exception_in_lock_leaves_it_free(self):
        holds = []
        for _ in at_each_line(lambda: holds.append(self.agent.lock(self.name, wait=PATIENCE)), interrupt):
            while holds:
                holds.pop().release()
        self.agent.lock(self.name, wait=PATIENCE).release()

    def test_release_can_be_repeated_after_an_exception(self):
        held = self.agent.lock(self.name)
        for _ in at_each_line(lambda: held.release(), interrupt):
            held.release()
            held = self.agent.lock(self.name, wait=PATIENCE)
        held.release()

    def test_exception_in_enqueue_stops_no_other(self):
        for _ in at_each_line(lambda: self.agent.enqueue(self.name, 0), interrupt):
            self.agent.enqueue(self.name, 1)

    def test_exception_in_work_leaves_no_job_held(self):
        self.agent.enqueue(self.name, 0)
        for _ in at_each_line(self.work_once, interrupt):
            self.agent.enqueue(self.name, 0, group="group")  # a job that stayed held would block its group
        self.agent.enqueue(self.name, "last", group="group")
        while (job := self.work_once()).value != "last":
            self.assertEqual(job.attempt, 1, job.last_error)

    def test_handler_may_call_the_client(self):
        def handler():
            self.agent.lock(self.name + "-handler", wait=PATIENCE).release()

        def call():
            with self.agent.lock(self.name):
                self.agent.enqueue(self.name, 0)
            self.work_once()

        with mock.patch("latchkey._inbox.STOP_POLL", PATIENCE):  # so that each call has about the same lines
            for _ in at_each_line(call, handler):
                pass


class WithoutThreads(unittest.TestCase):
    """Python 3.12 starts no thread in an atexit function, and no Python runs one while it finalizes."""

    def run_program(self, text):
        program = "import atexit, sys, latchkey\nagent = latchkey.Agent()\nname = sys.argv[1]\n" + text
        result = subprocess.run([sys.executable, "-B", "-c", program, self.id()], capture_output=True, text=True, timeout=PATIENCE)
        self.assertEqual(result.stderr, "")
        return result.stdout.strip()

    def test_enqueue_at_the_exit(self):
        id = self.run_program("atexit.register(lambda: print(agent.enqueue(name, 7)))")
        self.assertEqual(latchkey.Agent().get(self.id(), id).value, 7)

    def test_enqueue_at_the_limit_on_threads(self):
        id = self.run_program("import threading\nthreading.stack_size(1 << 60)\nprint(agent.enqueue(name, 7))")
        self.assertEqual(latchkey.Agent().get(self.id(), id).value, 7)

    def test_block_that_ends_while_the_interpreter_finalizes(self):
        self.run_program("def hold():\n with agent.lock(name):\n  yield\nholder = hold()\nnext(holder)")
        latchkey.Agent().lock(self.id(), wait=PATIENCE).release()
