// Package cluster manages the membership.
//
// Before a member has data, [BootstrapConfig.Bootstrap] computes its identity and the first members: from
// initial-cluster, SRV records, a discovery service, or by asking a running cluster.
//
// While it runs, [Cluster] keeps the transport in step with the applied membership, checks and proposes membership
// changes, raises the cluster version, and measures the round trips to the peers. It has the network and the waiting for
// package identity: it founds the cluster, compares views with the peers, and keeps a member that has lost data or was
// removed from taking part.
package cluster
