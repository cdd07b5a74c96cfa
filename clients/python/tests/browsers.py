"""Agent's side of interop/agent/browsers_test.go: browsers.py SCENARIO NAME."""

import sys
import unittest

import latchkey

scenario, name = sys.argv[1:]
agent = latchkey.Agent(timeout=300)
expect = unittest.TestCase()


def pattern():
    messages = agent.subscribe(f"{name}/*", match=True)
    for topic, value in ("eu", 1), ("eu/deeper", 0), ("us", 2):
        agent.publish(f"{name}/{topic}", value, max_age=3600)
    first = next(messages)
    expect.assertEqual((first.topic, first.value), (f"{name}/eu", 1))
    second = next(agent.subscribe(f"{name}/*", match=True, after=messages.position))
    expect.assertEqual((second.topic, second.value), (f"{name}/us", 2))
    with expect.assertRaisesRegex(latchkey.Refused, "set match"):
        agent.subscribe(f"{name}/*")
    with expect.assertRaisesRegex(latchkey.Refused, "whole segment"):
        agent.subscribe(f"{name}*", match=True)


def dropped():
    agent.publish(name, "earlier", max_age=3600)
    messages = agent.subscribe(name)
    messages.close()
    expect.assertEqual(list(messages), [])
    agent.publish(name, "meanwhile")
    message = next(agent.subscribe(name, after=messages.position))
    expect.assertEqual((message.topic, message.value), (name, "meanwhile"))


def trimmed():
    position = agent.subscribe(name).position
    agent.publish(name, "lost")
    agent.publish(name, "kept")
    print("published", flush=True)
    sys.stdin.read()
    messages = agent.subscribe(name, after=position)
    expect.assertRaises(latchkey.Gap, next, messages)
    expect.assertEqual(next(agent.subscribe(name, after=messages.position)).value, "kept")


globals()[scenario]()
