"""The ways in which an Agent gets into another process. The scenario "processes" of caller.py runs them."""

import contextlib
import copy
import ctypes
import gc
import importlib
import multiprocessing.reduction
import os
import pickle
import signal
import socket
import stat
import sys
import threading
import time
import traceback
import unittest
from unittest import mock

import latchkey


def open_sockets():
    """Returns the descriptor of each socket, by its inode."""
    sockets = {}
    for descriptor in range(100):
        with contextlib.suppress(OSError):
            status = os.fstat(descriptor)
            if stat.S_ISSOCK(status.st_mode):
                sockets[status.st_ino] = descriptor
    return sockets


def await_single_thread():
    """A joined thread still runs OpenSSL's cleanup, whose lock a child would inherit."""
    deadline = time.monotonic() + 60
    while sys.platform == "linux" and len(os.listdir("/proc/self/task")) > 1:
        assert time.monotonic() < deadline, "other threads still run"
        time.sleep(0.01)


def import_without_hooks():
    """Returns a client to which os.fork is a fork in C. A real one can hang the interpreter if it has other threads."""
    with mock.patch.dict(sys.modules), mock.patch("os.register_at_fork"):
        for module in [module for module in sys.modules if module.startswith("latchkey")]:
            del sys.modules[module]
        client = importlib.import_module("latchkey")
        client.AsyncAgent = client.AsyncAgent  # it is loaded on demand, which would later find the modules with hooks
        importlib.import_module("latchkey._tls")  # so is this; see ForksWithoutHooks.setUp
        return client


class Case(unittest.TestCase):
    client = latchkey

    def setUp(self):
        self.name = self.id()
        self.agent = self.new_agent()
        self.unrelated = open_sockets()
        self.enqueue(self.agent, 0)  # leaves an idle stream
        self.addCleanup(self.close_stream)

    def new_agent(self):
        return self.client.Agent(timeout=300)

    def enqueue(self, agent, value):
        agent.enqueue(self.name, value)

    def close_stream(self):
        with mock.patch.object(self.client._stream, "IDLE_MAX", 0):
            self.enqueue(self.agent, 0)
            for thread in threading.enumerate():
                if thread.name == "latchkey stream":
                    thread.join(60)
        await_single_thread()
        gc.collect()  # PyPy counts no references

    def connections(self):
        return open_sockets().keys() - self.unrelated.keys()

    def in_child(self, call, fork=os.fork):
        pid = fork()
        if pid == 0:
            signal.alarm(60)  # ends a deadlock
            try:
                call()
            except BaseException:
                traceback.print_exc()
                os._exit(1)
            os._exit(0)
        self.assertEqual(os.waitpid(pid, 0)[1], 0)

    def use_own_connection(self):
        inherited = self.connections()
        self.enqueue(self.agent, 1)
        self.assertFalse(self.connections() & inherited)


class Copies(Case):
    def test_fork_in_c(self):
        """Like uWSGI's master, the parent keeps the GIL until it forks. A thread that waited for it would hang the child."""
        agent = self.client.Agent(timeout=300)
        self.close_stream()
        with mock.patch.dict(sys.modules, uwsgi=mock.Mock(worker_id=lambda: 0)):
            for call in lambda: self.enqueue(self.agent, 1), lambda: agent.lock(self.name).release():
                call()
                self.assertNotIn("latchkey stream", [thread.name for thread in threading.enumerate()])
                self.in_child(self.use_own_connection, ctypes.PyDLL(None).fork)

    def expect_shared_connection(self, other):
        before = self.connections()
        self.enqueue(other, 1)
        self.assertEqual(self.connections(), before)

    def test_new_agent(self):
        self.expect_shared_connection(self.new_agent())

    def test_deepcopy(self):
        self.expect_shared_connection(copy.deepcopy(self.agent))

    def test_pickle(self):
        self.expect_shared_connection(pickle.loads(pickle.dumps(self.agent)))

    def test_pickler_that_passes_sockets(self):
        self.expect_shared_connection(pickle.loads(multiprocessing.reduction.ForkingPickler.dumps(self.agent)))

    def test_idle_stream_closes(self):
        self.assertTrue(self.connections())
        self.close_stream()
        self.assertFalse(self.connections())

    def test_hold_cannot_be_pickled(self):
        with self.agent.lock(self.name) as held:
            self.assertRaises(TypeError, multiprocessing.reduction.ForkingPickler.dumps, held)

    def test_copy_of_a_job_ends_with_it(self):
        copies = []
        done = threading.Event()

        def handle(job):
            done.set()
            copied = copy.copy(job)
            copied.check()
            copies.append(copied)

        self.agent.work(self.name, handle, stop=done)
        self.assertEqual(copies[0].value, 0)
        self.assertRaises(latchkey.Lost, copies[0].check)


class ForksWithoutHooks(Case):
    client = import_without_hooks()

    def setUp(self):
        modules = mock.patch.dict(sys.modules, {"latchkey._tls": self.client._tls})  # each Agent with https:// imports it
        modules.start()
        self.addCleanup(modules.stop)
        super().setUp()

    def test_grandchild(self):
        def child():
            self.in_child(self.use_own_connection)
            self.use_own_connection()
            self.in_child(self.use_own_connection)

        self.in_child(child)

    def test_hold_stays_with_the_parent(self):
        def child():
            self.assertRaises(self.client.Lost, held.check)
            self.assertRaises(self.client.Lost, held.__enter__)
            held.release()
            self.assertFalse(self.connections())

        with self.agent.lock(self.name) as held:
            self.in_child(child)
            self.assertRaises(self.client.Held, self.agent.lock, self.name, wait=0)

    @unittest.skipUnless(sys.platform == "linux", "other systems have only the pid")
    def test_same_pid(self):
        with mock.patch("os.getpid", return_value=os.getpid()):
            self.in_child(self.use_own_connection)
            self.test_hold_stays_with_the_parent()

    def test_subscription_continues_in_both(self):
        def child():
            self.assertEqual(next(messages).value, 2)
            self.assertFalse(self.connections() & inherited)

        with contextlib.closing(self.agent.subscribe(self.name, max_age=3600)) as messages:
            self.agent.publish(self.name, 1)
            next(messages)
            self.agent.publish(self.name, 2)
            inherited = self.connections()
            self.in_child(child)
            self.assertEqual(next(messages).value, 2)

    def test_reused_descriptor_stays_open(self):
        def child():
            descriptors = [os.dup2(os.open(os.devnull, os.O_WRONLY), open_sockets()[inode]) for inode in self.connections()]
            self.enqueue(self.agent, 1)
            for descriptor in descriptors:
                self.assertTrue(os.path.samestat(os.fstat(descriptor), os.stat(os.devnull)))

        self.in_child(child)

    def test_fork_while_a_thread_connects(self):
        connecting = threading.Event()
        forked = threading.Event()
        new_socket = socket.socket

        def stall(family, *args):
            if family == socket.AF_INET:  # an event loop makes Unix sockets
                connecting.set()
                forked.wait()
            return new_socket(family, *args)

        self.close_stream()
        other = self.new_agent()
        thread = threading.Thread(target=self.enqueue, args=(other, 1))
        with mock.patch("socket.socket", stall):
            thread.start()
            connecting.wait()
        self.addCleanup(thread.join)
        self.addCleanup(forked.set)
        self.in_child(lambda: self.enqueue(other, 2))
