// Package polyglot is three programs that use the agent: curl enqueues a mail, a Python worker sends it and publishes
// the result, and a Node subscriber prints that. Those two use the clients of this checkout, so nothing is installed.
// In this directory, each in its own terminal:
//
//	latchkey server
//	latchkey agent
//	python3 worker.py
//	node subscriber.mjs
//	./enqueue.sh ada@example.org
//
// The variable AGENT names another agent than http://127.0.0.1:2391.
package polyglot
