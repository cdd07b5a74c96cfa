"""The parts of the client that need no agent. The scenario "parts" of caller.py runs these tests."""

import json
import math
import signal
import socket
import threading
import time
import unittest
from unittest import mock

import latchkey
from latchkey._grant import Grant
from latchkey._inbox import STOP_POLL, Inbox, Stopped, run
from latchkey._lane import BYTES_MAX, JOBS_MAX, WAKE_TIME, Job
from latchkey._promise import NEVER, Instant, Promise
from latchkey._stream import Call, Stream
from latchkey._verdict import failure_by
from latchkey._websocket import BINARY, CLOSE, CONTINUATION, FINAL, PING, PONG, TEXT, WebSocket
from latchkey._window import PIECE_BYTES, WINDOW_BYTES, Window
from latchkey._work import work
from latchkey._worker import Worker


def frame(first, payload):
    """Returns a frame as a server writes it."""
    size = len(payload)
    if size < 126:
        return bytes([first, size]) + payload
    marker, width = (126, 2) if size < 1 << 16 else (127, 8)
    return bytes([first, marker]) + size.to_bytes(width, "big") + payload


def unmask(data):
    """Returns a client's only frame as a server writes it."""
    start = {126: 4, 127: 10}.get(data[1] & 0x7F, 2)
    mask = data[start:start + 4]
    return bytes([data[0], data[1] ^ 0x80]) + data[2:start] + bytes(b ^ mask[i % 4] for i, b in enumerate(data[start + 4:]))


class Frames(unittest.TestCase):
    SIZES = (0, 1, 125, 126, 65535, 65536)

    def setUp(self):
        own, self.peer = socket.socketpair()
        own.setblocking(False)
        self.addCleanup(own.close)
        self.addCleanup(self.peer.close)
        self.websocket = WebSocket(own, (BlockingIOError,))

    def receive(self, data):
        self.peer.sendall(data)
        while self.websocket.read():
            pass
        return self.websocket.next_message()

    def test_sent_frames_are_masked(self):
        for size in self.SIZES:
            payload = bytes(i % 251 for i in range(size))
            self.websocket.unsent.clear()
            self.websocket.send(BINARY, payload)
            self.assertEqual(unmask(self.websocket.unsent), frame(FINAL | BINARY, payload))

    def test_frame_may_arrive_in_any_parts(self):
        for size in self.SIZES:
            data = frame(FINAL | TEXT, b"x" * size)
            for byte in data[:-1][:12]:
                self.assertIsNone(self.receive(bytes([byte])))
            self.assertEqual(self.receive(data[min(12, len(data) - 1):]), (TEXT, b"x" * size))

    def test_ping_between_fragments(self):
        data = frame(TEXT, b"a") + frame(FINAL | PING, b"p") + frame(FINAL | PONG, b"") + frame(FINAL | CONTINUATION, b"b")
        self.assertEqual(self.receive(data), (TEXT, b"ab"))
        self.assertEqual(unmask(self.websocket.unsent), frame(FINAL | PONG, b"p"))

    def test_close_follows_the_last_message(self):
        self.assertEqual(self.receive(frame(FINAL | TEXT, b"a") + frame(FINAL | CLOSE, b"\x03\xe9why")), (TEXT, b"a"))
        self.assertRaisesRegex(ConnectionError, "why", self.websocket.next_message)

    def test_full_socket_loses_no_byte(self):
        self.websocket.send(BINARY, bytes(4 << 20))
        expected = bytes(self.websocket.unsent)
        received = bytearray()
        while len(received) < len(expected):
            self.websocket.flush()
            received += self.peer.recv(1 << 16)
        self.assertTrue(received == expected)


class Threads(unittest.TestCase):
    def test_work_leaves_no_thread_whose_start_was_interrupted(self):
        started = []
        has_ordered = threading.Event()

        class Interrupted(threading.Thread):
            def start(self):
                super().start()
                started.append(self)
                has_ordered.wait(20)
                raise KeyboardInterrupt

        link = mock.Mock(submit=lambda _: has_ordered.set())
        with mock.patch("threading.Thread", Interrupted), self.assertRaises(KeyboardInterrupt):
            work(Worker(link, "q", {}, 2, Inbox()), self.fail)
        self.assertFalse(started[0].is_alive())

    def test_stop_by_a_signal_that_does_not_interrupt_the_main_thread(self):
        stop = threading.Event()
        ordered = threading.Event()
        start = threading.Thread.start

        def start_ahead(thread):
            start(thread)
            ordered.wait()  # that thread has the turn

        def submit(_):
            ordered.set()
            time.sleep(STOP_POLL)
            signal.pthread_kill(threading.get_ident(), signal.SIGALRM)

        self.addCleanup(signal.signal, signal.SIGALRM, signal.signal(signal.SIGALRM, lambda *_: stop.set()))
        with mock.patch.object(threading.Thread, "start", start_ahead):
            work(Worker(mock.Mock(submit=submit), "queue", {}, 2, Inbox(stop)), self.fail)
        self.assertTrue(stop.is_set())


class Windows(unittest.TestCase):
    def test_orders_of_any_size_arrive_whole_and_in_order(self):
        sizes = [0, PIECE_BYTES - 18, PIECE_BYTES - 17, 3, 5 * WINDOW_BYTES, 2 * PIECE_BYTES, *[1000] * 200]
        sender = Window()
        receiver = Window()
        acknowledged = []
        for n, size in enumerate(sizes):
            sender.add(n, lambda size=size: f'"data":"{"x" * size}"', lambda n=n: acknowledged.append(n))
        orders = []
        count = 0
        while messages := sender.pack():
            self.assertEqual(sender.pack(), [])
            self.assertLessEqual(sum(len(payload) for _, payload in messages), WINDOW_BYTES + PIECE_BYTES + 100)
            for opcode, payload in messages:
                self.assertTrue(opcode == TEXT or len(payload) <= PIECE_BYTES)
                orders += receiver.unpack(opcode, payload)
                count += len(payload)
            sender.acknowledge(count)
            self.assertEqual(acknowledged, [order["n"] for order in orders])
        self.assertEqual([(order["n"], len(order["data"])) for order in orders], list(enumerate(sizes)))
        self.assertGreater(json.loads(receiver.urgent[-1])["bytes"], count - PIECE_BYTES)

    def test_ping_passes_a_full_window(self):
        window = Window()
        window.add(1, lambda: f'"data":"{"x" * 2 * WINDOW_BYTES}"')
        window.pack()
        window.urgent.append('{"do":"ping"}')
        self.assertEqual(window.pack(), [(TEXT, b'[{"do":"ping"}]')])

    def test_dropped_order_is_not_sent(self):
        window = Window()
        window.add(1, lambda: "")
        self.assertEqual(window.pack(), [])

    def test_result_that_python_cannot_decode_fails_only_its_call(self):
        body = '"body":{"id":"\\"}{","result":%s}' % ("[" * 100_000 + "]" * 100_000)
        short = '{"n":1,"event":"done","status":200,%s}'
        large = "{%s}" % body
        for last_field in body, f'"size":{len(large)}':
            window = Window()
            window.unpack(BINARY, large.encode())
            done, pong = window.unpack(TEXT, ('[%s,{"event":"pong"}]' % (short % last_field)).encode())
            self.assertEqual((done["n"], done["status"], pong), (1, 400, {"event": "pong"}))
            self.assertIn("result", done["body"]["detail"])


class Inboxes(unittest.TestCase):
    def test_short_timeout_ends(self):
        def poll():
            for timeout in [0, 1e-7] * 10_000:
                run(Inbox().get(timeout))

        thread = threading.Thread(target=poll, daemon=True)
        thread.start()
        thread.join(60)
        self.assertFalse(thread.is_alive())

    def test_stop_by_a_signal_handler_that_outlasts_the_wait(self):
        stop = threading.Event()

        def set_late(*_):
            time.sleep(2 * STOP_POLL)
            stop.set()

        self.addCleanup(signal.signal, signal.SIGALRM, signal.signal(signal.SIGALRM, set_late))
        signal.setitimer(signal.ITIMER_REAL, STOP_POLL / 2)
        with self.assertRaises(Stopped):
            run(Inbox(stop).get())

    def test_endless_wait_runs_the_handler_of_another_threads_signal(self):
        inbox = Inbox()
        returned = threading.Event()

        def receive_signal():
            time.sleep(STOP_POLL)  # until the main thread waits
            signal.pthread_kill(threading.get_ident(), signal.SIGALRM)
            if not returned.wait(20):
                inbox.put("no handler has run")

        self.addCleanup(signal.signal, signal.SIGALRM, signal.signal(signal.SIGALRM, lambda *_: inbox.put("signal")))
        thread = threading.Thread(target=receive_signal)
        thread.start()
        item = run(inbox.get())
        returned.set()
        thread.join()
        self.assertEqual(item, "signal")


class Lanes(unittest.TestCase):
    def setUp(self):
        self.stream = Stream(None, self.fail, self.fail)
        self.agent = Window()

    def add(self, data="x"):
        job = Job('"queue"', f',"data":"{data}"', Inbox(), 30)
        self.stream.open(job)
        return job

    def orders(self):
        orders = []
        while messages := self.stream.window.pack():
            orders += [order for message in messages for order in self.agent.unpack(*message)]
            self.stream.window.acknowledge(self.agent._received)
        return orders

    def respond(self, order, status=201):
        self.respond_to_sleepers(order, status)
        for lane in self.stream.lanes.values():
            for job in list(lane.sleepers):
                job.note_woken()
        self.stream._run_actions()

    def respond_to_sleepers(self, order, status=201):
        problem = {"type": "", "status": status, "detail": "why"}
        body = problem if status >= 400 else {"ids": [job["data"] for job in order["jobs"]]}
        self.stream.calls[order["n"]].receive({"event": "done", "status": status, "body": body})

    def test_jobs_wait_for_the_request_in_flight(self):
        self.add()
        [first] = self.orders()
        jobs = [self.add(i) for i in range(JOBS_MAX + 1)]
        self.assertEqual(self.orders(), [])
        self.respond(first)
        [second] = self.orders()
        self.assertEqual((second["caller"], second["number"], len(second["jobs"])), (first["caller"], 2, JOBS_MAX))
        self.assertEqual(jobs[3].key, f"latchkey:{first['caller']}:2:3")
        self.respond(second)
        self.assertEqual(run(jobs[3].inbox.get(0)), "3")

    @mock.patch("latchkey._lane.WAKE_TIME", 3600)
    def test_next_request_waits_until_the_callers_have_woken_up(self):
        jobs = [self.add() for _ in range(3)]
        [first] = self.orders()
        self.respond_to_sleepers(first)
        for job in jobs[:2]:
            job.note_woken()
            self.add()
        self.assertEqual(self.orders(), [])
        jobs[2].note_woken()
        self.stream._run_actions()
        [second] = self.orders()
        self.assertEqual(len(second["jobs"]), 2)

    def test_caller_that_never_wakes_up_delays_one_request_briefly(self):
        self.add()
        [first] = self.orders()
        self.respond_to_sleepers(first)
        self.add()
        with mock.patch("time.monotonic", return_value=time.monotonic() + WAKE_TIME):
            self.stream._run_alarms(has_timed_out=False)
        self.assertEqual(len(self.orders()), 1)

    @mock.patch("latchkey._lane.WAKE_TIME", 3600)
    def test_waiting_job_moves_once_when_the_connection_breaks(self):
        moved = []
        self.stream = Stream(None, moved.append, lambda _: None)
        self.stream.promise.answered = Instant.now()
        sleeper = self.add()
        [first] = self.orders()
        self.respond_to_sleepers(first)
        waiting = self.add()
        self.stream._close(latchkey.Unavailable("broken"))
        sleeper.note_woken()
        self.assertEqual(moved, [waiting])

    def test_request_has_a_limited_size_but_one_job(self):
        self.add("x" * 2 * BYTES_MAX)
        self.add()
        [order] = self.orders()
        self.assertEqual(len(order["jobs"]), 1)

    def assert_renamed_after(self, first):
        self.add()
        [second] = self.orders()
        self.assertNotEqual(second["caller"], first["caller"])
        self.assertEqual(second["number"], 1)

    def test_error_changes_the_caller(self):
        job = self.add()
        [first] = self.orders()
        self.respond(first, 504)
        self.assertIsInstance(run(job.inbox.get(0)), latchkey.Uncertain)
        self.assert_renamed_after(first)

    def test_job_that_gives_up_changes_the_caller(self):
        job = self.add()
        [first] = self.orders()
        job.cancel()
        self.respond(first)
        self.assert_renamed_after(first)

    def test_job_that_gives_up_before_its_turn_is_not_sent(self):
        job = self.add()
        job.cancel()
        self.assertEqual(self.orders(), [])
        self.assertIsInstance(run(job.inbox.get(0)), latchkey.Unavailable)
        self.assertEqual(self.stream.calls, {})


@mock.patch("latchkey._stream.TICK", 3600)
class RunningStreams(unittest.TestCase):
    """The stream has its thread, and the test is the agent."""

    def start(self):
        ours, self.peer = socket.socketpair()
        self.addCleanup(self.peer.close)
        ours.setblocking(False)
        self.peer.settimeout(60)
        self.websocket = WebSocket(ours, (BlockingIOError,))
        self.stream = Stream(mock.Mock(open=lambda _: self.websocket), self.fail, lambda _: None)
        self.call = Call('"do":"first"', Inbox())
        self.stream.submit(self.call)
        self.thread = threading.Thread(target=self.stream.run)
        self.thread.start()
        self.addCleanup(self.thread.join)
        self.addCleanup(self.peer.shutdown, socket.SHUT_RDWR)
        self.receive()

    def receive(self):
        """Takes a short write of the stream."""
        self.assertTrue(self.peer.recv(1 << 16))

    def in_handler(self, act):
        """Runs act in a thread without signal handlers, while the stream's thread waits. It returns that thread."""
        while self.thread.is_alive() and not (self.stream._lent and self.stream._poller._needs_wake):
            self.thread.join(0.001)
        thread = threading.Thread(target=act)
        thread.start()
        thread.join()
        return thread

    def write(self, size=0):
        """Returns the inbox that gets the thread which completes the write."""
        writers = Inbox()

        def queue():
            self.stream.window.urgent.append("x" * size)
            self.stream.after_write.append(lambda: writers.put(threading.current_thread()))

        self.stream.write_now(queue)
        return writers

    def write_in_handler(self, size=0):
        inboxes = []
        handler = self.in_handler(lambda: inboxes.append(self.write(size)))
        return handler, inboxes[0]

    def test_handler_writes_by_itself(self):
        self.start()
        handler, writers = self.write_in_handler()
        self.assertIs(run(writers.get(60)), handler)
        self.receive()

    def test_main_thread_leaves_the_write_to_the_stream(self):
        self.start()
        self.in_handler(lambda: None)
        self.assertIs(run(self.write().get(60)), self.thread)

    @mock.patch("latchkey._stream.SILENCE", math.inf)
    def test_handler_leaves_the_write_to_the_stream_after_a_pause(self):
        self.start()
        inboxes = []

        def write_after_pause():
            self.stream._ticked -= 3600
            inboxes.append(self.write())

        self.in_handler(write_after_pause)
        self.assertIs(run(inboxes[0].get(60)), self.thread)

    def test_stream_writes_what_a_full_socket_has_left(self):
        self.start()
        left = 2 << 20
        _, writers = self.write_in_handler(left)
        while left > 0:
            left -= len(self.peer.recv(1 << 20))
        self.assertIs(run(writers.get(60)), self.thread)

    def test_failed_write_of_a_handler_ends_the_stream(self):
        self.start()
        self.websocket.socket.shutdown(socket.SHUT_WR)
        _, writers = self.write_in_handler()
        self.assertIsInstance(run(self.call.inbox.get(60)), latchkey.Uncertain)
        self.assertIs(run(writers.get(60)), self.thread)

    def test_interrupted_write_of_a_handler_ends_the_stream(self):
        self.start()
        with mock.patch.object(self.websocket, "send", side_effect=[SystemExit]):
            self.in_handler(self.write)
        self.assertIsInstance(run(self.call.inbox.get(60)), latchkey.Uncertain)

    @mock.patch("time.monotonic", lambda: 1000.0)
    def test_alarm_runs_under_a_frozen_clock(self):
        self.start()
        rung = threading.Event()
        self.stream.post(lambda: self.stream.alarms.update({rung.set: time.monotonic() + WAKE_TIME}))
        self.assertTrue(rung.wait(60))


class Releases(unittest.TestCase):
    def test_release_waits_as_long_as_the_agent_tries(self):
        stream = Stream(None, self.fail, self.fail)
        stream.promise.deadline = NEVER
        grant = Grant(None, "lock", '"do":"lock"', Inbox())
        stream.open(grant)
        grant.receive({"event": "held", "receipt": "receipt"})
        run(grant.inbox.get())
        grant.release()
        stream._run_actions()
        stream.run_time += 3600
        grant.sweep()
        grant.receive({"event": "done", "status": 504, "body": {"type": "", "status": 504, "detail": "why"}})
        self.assertRaisesRegex(latchkey.Uncertain, "release lock: why", run, grant.released())


class Promises(unittest.TestCase):
    """The test is the hold."""

    ends = NEVER
    cause = None

    def expire(self, cause):
        self.cause = cause

    def setUp(self):
        self.promise = Promise()
        self.assertTrue(self.promise.tick(Instant(0, 1000), 0))
        self.promise.renew(10_000, is_pong=True)
        self.promise.holds.add(self)

    def test_ends_by_either_clock(self):
        for now in Instant(9.7, 0), Instant(1, 1009.7):
            self.setUp()
            self.cause = None
            self.assertTrue(self.promise.tick(now, 1))
            self.promise.tick(now, 1.1)
            self.assertIsNone(self.cause)
            self.promise.tick(now, 1.25)
            self.assertTrue(self.cause)

    def test_pong_renews_it_after_a_pause(self):
        self.promise.tick(Instant(15, 1015), 1)
        self.promise.renew(10_000, is_pong=True)
        self.promise.tick(Instant(16, 1016), 2)
        self.assertIsNone(self.cause)

    def test_own_end_is_not_renewed(self):
        self.ends = self.promise.end_of(2000)
        self.promise.tick(Instant(1.9, 1001.9), 1)
        self.assertTrue(self.cause)


class Failures(unittest.TestCase):
    def fields(self, error, cause=None):
        try:
            raise error from cause
        except Exception:
            return json.loads("{" + failure_by(error).part[1:] + "}")

    def test_long_message_keeps_the_failing_line(self):
        self.assertIn("raise error from cause", self.fields(ValueError("\ud800" * 10_000))["traceback"])

    def test_deliberate_failure_has_a_traceback_only_with_a_cause(self):
        self.assertNotIn("traceback", self.fields(latchkey.Retry(1)))
        self.assertIn("KeyError", self.fields(latchkey.Discard(), KeyError())["traceback"])
