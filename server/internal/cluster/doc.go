// Package cluster manages the membership.
//
// For an Empty member, [BootstrapConfig.Bootstrap] finds the first members, from initial-cluster, SRV records or a
// discovery service, asks them, and returns a seed.
//
// While it runs, [Cluster] keeps the transport in step with the applied membership, checks and proposes membership
// changes, raises the cluster version, and measures the round trips to the peers. It has the network and the waiting for
// package identity: it polls until a Provisional founder may found or join, founds the cluster, compares views with the
// peers, and keeps a member that has lost data or was removed from taking part.
//
// # Safeguards
//
//   - A single founder has no peer to ask. It listens for 0.5 s, or half an election timeout, for members that were
//     added later.
//   - A restored directory does not start if its name or members contradict the settings, unless both describe a
//     cluster of one. A directory with the remains of a failed restore founds no cluster, but can join one.
//   - Each member records its peers' progress every 5 s, in member/peer-indexes. A member that is behind such a record
//     refuses to run, and leaves the reason in member/DATA-LOST if it has opened its directory. A copy of a directory
//     that is newer than the record of every peer that it reaches is not detected.
//   - Before a forced start, the member waits up to 10 s for peers that accept connections and do not respond. An old
//     member that later reaches the forced one stops, and records that in member/REMOVED.
package cluster
