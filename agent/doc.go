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
// A lock, a leadership, a job and a group's message are holds. A hold lasts as long as its request:
//
//	request ──► wait ──► first line ──► a line every second ──► last line
//	                                        ├── the caller closes the connection: release, with release=explicit when the last promise ends
//	                                        ├── the caller stops reading: promise no more, then release
//	                                        ├── a second request names the receipt: store the outcome
//	                                        └── the hold is lost, or the agent stops: write the cause, then release
//
// Jobs and messages come from a pool for each queue or group, which has workers only while it has callers.
//
// Invariants:
//
//  1. A line promises no more time than the lease under the hold is known to have left. So a caller that the agent cannot
//     tell about a loss misses a line before the next holder starts.
//  2. The agent releases a hold only after the caller has closed the connection, finished the work or been sent the cause.
//     With release=explicit, a closed connection counts only once the last promise has ended.
//  3. A completion, or the release of a lock or leadership, succeeds only once it is stored. A repeated one gets the same
//     response, or learns that the agent cannot tell.
//  4. A job or message whose first line was written and that is not completed or released counts as a failed attempt,
//     unless its hold was lost or the agent stopped. One that reached no caller counts nothing.
//  5. A subscription that may have skipped messages says so.
//
// The agent stores nothing of its own, and works on etcd too. All callers act as the client's user, in its namespace.
//
// This package is part of the core, and has no extras. See "Core and extras" in docs/recipes/README.md.
package agent
