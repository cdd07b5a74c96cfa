package rpcresult

import "errors"

// Errors of a request. All but the two timeouts are definite: the request had no effect.
var (
	// ErrTimeout: no response within the request timeout. The outcome of a write is unknown.
	ErrTimeout = errors.New("request timed out")
	// ErrTimeoutLeaderFailed is ErrTimeout while the cluster had no leader.
	ErrTimeoutLeaderFailed = errors.New("request timed out, possibly due to previous leader failure")
	// ErrStopped: the member is stopping.
	ErrStopped = errors.New("server stopped")
	// ErrTooManyRequests: the member's queue is full.
	ErrTooManyRequests = errors.New("too many requests")
	// ErrNoSpace: the live data is over the quota.
	ErrNoSpace = errors.New("database space exceeded")
	// ErrRequestTooLarge: the encoded request is over the limit.
	ErrRequestTooLarge = errors.New("request is too large")
	// ErrNoLeader: the member knows no leader and the caller requires one.
	ErrNoLeader = errors.New("no leader")
)

// Errors of a membership change.
var (
	// ErrMemberBadURLs: a peer URL is invalid.
	ErrMemberBadURLs = errors.New("given member URLs are invalid")
	// ErrNotEnoughStarted: with the change, the started members would not form a quorum.
	ErrNotEnoughStarted = errors.New("re-configuration failed due to not enough started members")
	// ErrUnhealthy: with the change, the connected members might not form a quorum.
	ErrUnhealthy = errors.New("unhealthy cluster")
	// ErrLearnerNotReady: the learner is down, or too far behind to be promoted.
	ErrLearnerNotReady = errors.New("can only promote a learner member which is in sync with leader")
	// ErrNotForLearner: learners do not serve this request.
	ErrNotForLearner = errors.New("rpc not supported for learner")
)

// Errors of a leadership transfer.
var (
	// ErrNotLeader: another member leads.
	ErrNotLeader = errors.New("not leader")
	// ErrBadLeaderTransferee: the target is not a voting member.
	ErrBadLeaderTransferee = errors.New("bad leader transferee")
	// ErrTimeoutLeaderTransfer: the target has not become the leader in time, but still may.
	ErrTimeoutLeaderTransfer = errors.New("etcdserver: request timed out, leader transfer took too long")
)
