// Command river measures River on one PostgreSQL server beside Latchkey's queue on one member, and prints their ratios.
// It is a module of its own, so that nothing else depends on River. It needs PostgreSQL's programs, and starts both servers.
//
//	go run .                                    # three pairs of each scenario
//	go run . -scenario tx16 -pairs 1 -scale 0.1 # a tenth of the jobs
//
// A run has a fresh database, and on Latchkey's side a fresh member. The side that goes first alternates. Both sync each
// commit, and encode the same value as JSON. One client enqueues, and another runs empty handlers.
//
// After a warm-up with a tenth of the jobs, a rate counts from the first enqueue to the start of the last handler.
// The CPU time of a job lasts until its completion is stored. The servers are PostgreSQL and the member.
// A run fails unless each job was handled once, and the store then shows all of them as finished.
//
// docs/internals/benchmarks.md has the settings of both sides.
package main
