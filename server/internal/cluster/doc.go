// Package cluster manages the membership.
//
// For an Empty member, [BootstrapConfig.Bootstrap] finds the first members, from initial-cluster, SRV records or a
// discovery service, asks them, and returns a seed.
//
// While it runs, [Cluster] keeps the transport in step with the applied membership, checks and proposes membership
// changes, raises the cluster version, and measures the round trips to the peers. It has the network and the waiting for
// package identity: it polls until a Provisional founder may found or join, founds the cluster, compares views with the
// peers, and keeps a member that has lost data or was removed from taking part.
package cluster
