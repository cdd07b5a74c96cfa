package server

import (
	"context"

	"github.com/latchkey-go/latchkey/server/internal/replica"
)

// clusterVersion is the version that the members have agreed to serve.
const clusterVersion = "3.7.0"

// needsUsers reports whether users are needed now.
func (s *Server) needsUsers() bool { return backend{s}.Auth().Enabled() }

// webNode implements web.Node.
type webNode struct{ backend }

// Versions tells the cluster's version once the member has joined it.
func (n webNode) Versions() (server, cluster, storage string, known bool) {
	select {
	case <-n.ready:
		known = true
	default:
	}
	return etcdVersion, clusterVersion, storageVersion, known
}

// Alarms implements web.Node.
func (n webNode) Alarms() []string {
	var names []string
	for _, a := range n.alarms() {
		names = append(names, a.Type.String())
	}
	return names
}

// Commits implements web.Node.
func (n webNode) Commits(ctx context.Context) error {
	probe := func() { n.loop.do((*replica.Replica).Probe) }
	return n.commits.check(ctx, commitTimeoutBase+2*n.cfg.ElectionTimeout, probe)
}

// Read implements web.Node.
func (n webNode) Read(ctx context.Context, linearizable bool) error {
	if linearizable {
		return n.confirm(ctx)
	}
	_ = n.store.view()
	return nil
}
