// Package agent serves queues, topics, locks and elections over HTTP, for programs in any language. "latchkey agent"
// runs it as a sidecar. docs/agent.md describes the routes, and GET /v1/openapi.json returns their OpenAPI document.
//
//	a := agent.New(c, agent.Config{})
//	server := &http.Server{Addr: "127.0.0.1:2391", Handler: a}
//	go server.ListenAndServe()
//	...
//	a.Shutdown(ctx) // first, because workers need the listener to complete their jobs
//	server.Shutdown(ctx)
//
// A lock, a leadership, a job and a group's message are holds. A caller has a hold as long as its request lasts:
//
//	request ──► wait ──► first line ──► a line every second ──► last line
//	                                        ├── a second request names the receipt: store the outcome
//	                                        ├── the caller closes the connection: release; with release=explicit, wait first
//	                                        └── the hold is lost, the agent stops, or the caller stops reading:
//	                                            write the cause, wait, release
//
// Jobs and messages come from a pool for each queue or group, which has workers only while it has callers.
//
// Invariants:
//
//  1. A line promises no more time than the session has left, and the lease lasts a stop time longer. So a caller that the
//     agent cannot tell about a loss misses a line, and has the stop time before the next holder starts.
//  2. The agent gives a hold away only when its caller has finished, or the session's stop time after the latest time that it
//     has promised. A caller finishes with its receipt or, without release=explicit, by closing the connection. Shutdown and
//     Client.Close wait for that. After a job's timeout, the queue counts the stop time from the timeout.
//  3. A completion, or the release of a lock or leadership, succeeds only once it is stored. A repeated one gets the same
//     response, or learns that the agent cannot tell.
//  4. A job or message whose first line was written and that is not completed or released counts as a failed attempt,
//     unless its hold was lost or the agent stopped. One that reached no caller, or that a connected caller never read,
//     counts nothing, unless it times out.
//  5. A subscription that may have skipped messages says so.
//  6. A request whose path differs from its header Latchkey-Path reaches no route.
//
// The agent stores nothing of its own, and works on etcd too. All callers act as the client's user, in its namespace.
//
// This package is part of the core, and has no extras. See "Core and extras" in docs/recipes/README.md.
package agent
