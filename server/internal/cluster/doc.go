// Package cluster manages the membership.
//
// Before a member has data, [BootstrapConfig.Bootstrap] computes its identity and the first members: from
// initial-cluster, SRV records, a discovery service, or by asking a running cluster.
//
// While it runs, [Cluster] keeps the transport in step with the applied membership, checks and proposes membership
// changes, raises the cluster version, measures the round trips to the peers, and keeps a member that has lost data
// from taking part.
package cluster
