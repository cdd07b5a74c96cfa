"""A loop that is closed under its tasks. Their holds stay, so this test has an agent of its own."""

import asyncio
import unittest

import latchkey
from case import forever, hold, main, until


class ClosedLoop(unittest.TestCase):
    def test_holds_stay_with_a_warning(self):
        agent = latchkey.AsyncAgent()
        holds = []

        async def keep(held):
            holds.append(held)
            await forever()

        loop = asyncio.new_event_loop()
        loop.create_task(agent.enqueue(self.id(), 0))
        loop.create_task(agent.work(self.id(), keep))
        loop.create_task(hold(agent.lock(self.id()), keep))
        loop.run_until_complete(until("both are held", lambda: len(holds) == 2))
        with self.assertLogs("latchkey") as logs:
            loop.close()
            asyncio.run(until("both are reported", lambda: len(logs.output) == 2))
        for warning in logs.output:
            self.assertIn("event loop was closed", warning)
        for held in holds:
            held.check()


if __name__ == "__main__":
    main()
