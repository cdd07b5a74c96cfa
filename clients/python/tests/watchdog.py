"""Losses that only the client's own thread notices: watchdog.py SCENARIO NAME. The agent grants a lock, and falls silent."""

import logging
import threading
import time

import latchkey
from common import expect, name, scenario

PATIENCE = 60
true_time = time.time


def suspend():
    time.time = lambda: true_time() + 3600


def preempted(hold):
    """The holder reacts to the loss before the thread that has woken it continues."""
    logged = threading.Event()
    logging.getLogger("latchkey").addFilter(lambda record: logged.set())
    set_lost = hold.lost.set

    def set_and_stall():
        set_lost()
        time.sleep(0.2)

    hold.lost.set = set_and_stall
    suspend()
    expect.assertTrue(hold.lost.wait(PATIENCE))
    expect.assertRaises(latchkey.Lost, hold.release)
    expect.assertTrue(logged.wait(PATIENCE), "the loss is not logged")


def failing_clock(hold):
    """A test's mock of the clock runs out of values."""
    raised = threading.Event()

    def fail():
        raised.set()
        raise StopIteration

    time.time = fail
    expect.assertTrue(raised.wait(PATIENCE))
    suspend()
    expect.assertTrue(hold.lost.wait(PATIENCE), "the suspension is not noticed")


{"preempted": preempted, "failing_clock": failing_clock}[scenario](latchkey.Agent().lock(name))
