package server

import "context"

// clusterVersion is the version that the members have agreed to serve.
const clusterVersion = "3.7.0"

// webNode implements web.Node.
type webNode struct{ *server }

// Alarms implements web.Node.
func (n webNode) Alarms() []string {
	var names []string
	for _, a := range n.alarms.List() {
		names = append(names, a.Type.String())
	}
	return names
}

// Commits implements web.Node.
func (n webNode) Commits(ctx context.Context) error { return n.node.CheckCommits(ctx) }

// Read implements web.Node.
func (n webNode) Read(ctx context.Context, linearizable bool) error {
	if linearizable {
		return n.node.Confirm(ctx)
	}
	_ = n.store.View()
	return nil
}
