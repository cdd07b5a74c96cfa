package latchkeyv1

// ClusterIdentity is the header metadata key in which a response to MemberList carries the cluster's identity: a random
// value that is drawn when a cluster is founded, restored or forced, and never changes otherwise. etcd's cluster id is a
// hash of flags, so different clusters can share it; they do not share an identity.
//
// The key is absent on etcd, behind a proxy that drops metadata, and in a cluster that has no identity yet. Absence
// says nothing about the cluster. Treat the value as opaque.
const ClusterIdentity = "latchkey-cluster-identity"
