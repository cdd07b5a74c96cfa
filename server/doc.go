// Package server runs a member of a Latchkey cluster inside a Go program.
//
//	m, err := server.Start(ctx, server.Config{DataDir: "/var/lib/app"})
//	...
//	defer m.Stop(ctx) // orderly also if ctx has ended
//
// The latchkey binary is a thin layer over it. Package servertest starts a member
// for a test in one line.
//
// This package is part of the core. Its extra, which gets no new features, is founding a cluster by DNS or a discovery
// service ([Discovery]). See "Core and extras" in docs/recipes/README.md.
//
// # One member
//
// This package is the configuration, Start and Stop, and the wiring of the parts below internal/:
//
//	listener -> rpc -> backend -> node -> wal, peer
//	                               '----> state -> watch, lease, cluster, maintenance -> checkpoint
//
// datadir opens the files before any of them runs. Package node describes the commit pipeline.
//
// # Start
//
// A member serves more as its start proceeds:
//
//	listening   /livez and /metrics. gRPC connections get no greeting, so clients of any language use the other members.
//	loaded      also Extensions.HTTPHandlers. The store and all other parts exist, and Start returns.
//	joined      everything. The member has applied its own publication, and so all that the cluster held before.
//
// A member that finds no quorum does not join. If it has data, it accepts connections nevertheless, and serves only
// status, snapshots and inspection.
//
// # What a response means
//
// A write is answered after a quorum has it on disk and this member has applied
// it. If a write fails, the error says whether it is known to
// have had no effect; a request timeout says that it is not known. A change of
// leader alone makes no outcome uncertain: a batch takes effect only in the
// term in which it was proposed, so the member that proposed it knows when it
// was dropped, and proposes it again.
//
// # Failure
//
// A failed write or sync of the WAL or the checkpoint ends the member at once;
// nothing is acknowledged after it. [Server.Done] and [Server.Err] report it.
package server
