// Package soak runs a healthy deployment for an hour on loopback, and checks that it stays healthy and quiet.
//
//	go test -tags=deployment -v -timeout=90m ./soak -duration=1h
//
// It needs Linux, python3, node, and Prometheus in $PROMETHEUS or PATH. It uses about a quarter of a core, and needs a machine
// that is not overloaded: members that wait for a processor lose their leader, and the checks report that.
//
// # What runs
//
// Three members, the console, two agents, and two workers each in Go, Python and Node have default settings.
// Prometheus scrapes the members, the console and the Go workers, and evaluates all rules of deploy/prometheus.
// All workers share a queue, a topic, a consumer group, a lock and an election. Those in Go also use cron, barriers
// and registrations, for which the agent has no routes.
//
// One agent and one worker of each language are redeployed every four minutes. The others run throughout, so that
// their leaks show. The members have one rolling restart. Twice, a dependency of the handlers fails for some seconds.
//
// # What is checked
//
//   - No alert fires, all rules are evaluated without an error, and all targets are scraped.
//   - The console and the logs warn only of a process that is restarting, the failing dependency, and the full history.
//   - Each acknowledged job and message is handled, no lock or election has two holders, and no activity stops.
//   - Keys, leases, watchers, goroutines, file descriptors and memory level off. This needs a run of an hour or more.
//     The agent and the console export no count of goroutines, so a leak of those shows only in their memory.
//   - Each query of deploy/grafana is valid and returns data, and the panels for failures are mostly at zero.
//
// A failed check does not end the run. The logs, the ledger and Prometheus's data are kept in _artifacts.
package soak
