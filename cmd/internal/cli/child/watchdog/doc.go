// Package watchdog is the process between latchkey and a command, on Linux.
//
//	latchkey ── command-watchdog ── the first process ── its descendants
//
// The watchdog starts the command, adopts its orphans as a child subreaper, and sends it every signal. It gets Orders
// and sends Reports over a Link. Any program that imports this package is a watchdog if its argv[0] is Name.
//
// # Daemons
//
// Every process below the watchdog belongs to the command, except a daemon: an orphan in a Unix session that is not
// bound to the command, with all that is below that orphan. These sessions are bound:
//
//   - the session in which the command starts;
//   - each session that has a process of the command when a stop begins;
//   - a session whose leader the watchdog reaps as killed, as after Ctrl-C on su(1);
//   - each session below the watchdog when that gets SIGTERM or SIGINT itself, as from a service manager.
//
// A stop treats the children of a nested latchkey's watchdog as orphans, so its daemons stay. A kill does not.
//
// Without /proc, the watchdog knows only the group of the first process. Such a command must hold nothing.
//
// # Invariants
//
//  1. Every descendant of the command stays below the watchdog while that lives.
//  2. Unless the command is released, Done is reported only when the watchdog has no child, or only daemons. A child
//     stays listed until the watchdog reaps it, so a process that forks and exits cannot race this test.
//  3. A walk of the tree only binds sessions and chooses who gets a signal. A process that it misses is or becomes a
//     child, or is below one, and falls under 2.
//  4. From the deadline on, and once the orders have ended, the watchdog kills the command until 2 holds. It starts no
//     command after the deadline.
//  5. The watchdog takes another command only if it has no child. Otherwise it stays to reap the daemons.
package watchdog
