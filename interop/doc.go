// Package interop tests Latchkey from the outside, as real processes and with programs of other projects. It is a module
// of its own, so that the product depends neither on etcd's server nor on its client.
//
//   - compatibility: etcd and Latchkey get the same requests and commands, and must respond alike but for a table of
//     reasons. The recipes run on both, beside etcd's own.
//   - chaos: members and clients are killed, cut off or overloaded, and what the clients saw must be possible. The long
//     runs need the build tag chaos.
//   - upgrade: data, members and programs of each release with this build, and snapshots to and from etcd.
//   - agent, push, render and gocron: programs that are not ours use the recipes.
//   - porting: a rolling deploy from etcd's mutex and election, and a program that also links an adapter for etcd.
//   - outbox: the SQL outbox on PostgreSQL and MariaDB, with each driver, while relays and servers fail.
//   - systemd, kubernetes and soak: the files of deploy run on the real systems. They need the build tag deployment.
//
// "go test ./..." runs the quick part. Flags make more of it:
//
//	go test ./compatibility -run Differential -diff.requests 20000 -diff.seed 7
//	go test ./chaos -run Crash -crash.rounds 50
//	go test ./chaos -tags chaos -run Chaos -chaos.for 30m -chaos.seed 7 -timeout 0
//	go test ./compatibility -subject etcd   # etcd in the place of Latchkey: tests the tests
//
// Package harness starts the servers, and bench measures them.
package interop
