package latchkeyv1

// The header metadata keys in which a response to Status carries Latchkey's own versions; the response's fields have those
// of etcd's API. They are absent on etcd, and behind a proxy that drops metadata.
const (
	// MemberVersion is the release that the member runs, written as MAJOR.MINOR.PATCH, which "+" and a commit may follow.
	MemberVersion = "latchkey-version"
	// ClusterVersion is the cluster version as the member has applied it, a decimal number.
	ClusterVersion = "latchkey-cluster-version"
)
