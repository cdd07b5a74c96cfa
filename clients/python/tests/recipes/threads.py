"""What only Agent has: Ctrl-C in the main thread, and forks."""

import contextlib
import os
import pickle
import signal
import threading
import unittest

import latchkey
from case import HOUR, PATIENCE, ask


def interrupt_soon(after=lambda: None):
    """Another thread gets the signal, so it does not end the main thread's wait."""

    def interrupt():
        after()
        signal.pthread_kill(threading.get_ident(), signal.SIGINT)

    threading.Timer(0.3, interrupt).start()


class Threads(unittest.TestCase):
    def setUp(self):
        signal.signal(signal.SIGINT, signal.default_int_handler)
        self.name = self.id().rpartition(".")[2]
        self.agent = latchkey.Agent(timeout=PATIENCE)

    @contextlib.contextmanager
    def interrupted(self):
        with self.assertRaises(KeyboardInterrupt):
            interrupt_soon()
            yield

    def test_ctrl_c_ends_each_wait(self):
        agent = self.agent
        name = self.name
        agent.limit(name, "", 0.001, 1)
        ask("close-gate", name)
        id = agent.enqueue(name, 1)
        waits = [
            lambda: agent.limit(name, "", 0.001, 1),
            lambda: agent.wait_gate(name),
            lambda: agent.barrier(name + "-barrier", 2),
            lambda: agent.cron(name, "e", "@yearly", 1),
            lambda: list(agent.watch(name, id)),
            lambda: agent.work_many(name, self.fail, size=2, wait=HOUR),
        ]
        for wait in waits:
            with self.interrupted():
                wait()
        states = (info for info in agent.watch(name, id) if info.state == "ready")
        self.assertEqual(next(states).attempts, 0)

    def test_party_has_left_despite_ctrl_c(self):
        may_leave = threading.Event()
        left = []

        def other():
            with self.agent.barrier(self.name, 2):
                may_leave.wait()
            left.append(True)

        thread = threading.Thread(target=other)
        thread.start()
        with self.assertRaises(KeyboardInterrupt), self.agent.barrier(self.name, 2) as party:
            interrupt_soon(after=party.lost.wait)
        may_leave.set()
        thread.join()
        self.assertEqual(left, [True])

    def test_holds_stay_with_their_process(self):
        with self.agent.semaphore(self.name, 2, ttl=60) as permit, self.agent.batch(self.name, "b") as batch:
            self.assertRaises(TypeError, pickle.dumps, batch)
            child = os.fork()
            if not child:
                try:
                    self.assertRaises(latchkey.Lost, permit.check)
                    self.assertRaises(latchkey.Lost, batch.add, self.name, "k", 1)
                    batch.__exit__(None, None, None)
                    pickle.loads(pickle.dumps(self.agent)).semaphore(self.name, 2, ttl=60, wait=0).release()
                    os._exit(0)
                finally:
                    os._exit(1)
            self.assertEqual(os.waitpid(child, 0)[1], 0)
            self.assertFalse(self.agent.batch_status(self.name, "b").sealed)
            batch.add(self.name, "k", 1)


unittest.main()
