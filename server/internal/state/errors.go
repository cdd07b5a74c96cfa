package state

import "errors"

// Conditions that a command or a read can meet. They are results like any other: every member that applies the same
// entry finds the same one. The caller maps them to etcd's texts.
var (
	ErrLeaseNotFound   = errors.New("lease not found")
	ErrLeaseExists     = errors.New("lease exists")
	ErrMemberNotFound  = errors.New("member not found")
	ErrMemberExists    = errors.New("member exists")
	ErrTooManyLearners = errors.New("too many learners")
	ErrDowngrading     = errors.New("cluster has a downgrade job in progress")
	ErrQuotaNotFound   = errors.New("quota does not exist")
	ErrQuotaInvalid    = errors.New("invalid quota")
	ErrMemory          = errors.New("memory corruption: a value does not match its checksum")

	// ErrCompacted: the revision asked for is below the compact revision.
	ErrCompacted = errors.New("revision is compacted")
	// ErrFutureRevision: the revision asked for is above the current one.
	ErrFutureRevision = errors.New("revision is in the future")
	// ErrLeaseTTLTooLarge: the TTL exceeds MaxLeaseTTL.
	ErrLeaseTTLTooLarge = errors.New("lease TTL is too large")
	// ErrKeyNotFound: ignore_value or ignore_lease was set for a key that does not exist.
	ErrKeyNotFound = errors.New("key not found")
	// ErrMemberRemoved: the command names a former member, whose id is never used again.
	ErrMemberRemoved = errors.New("member was removed")
	// ErrPeerURLExists: another member has one of the peer URLs.
	ErrPeerURLExists = errors.New("peer URL exists")
	// ErrMemberNotLearner: only a learner can be promoted.
	ErrMemberNotLearner = errors.New("member is not a learner")
	// ErrLastVoter: without this member nobody would vote.
	ErrLastVoter = errors.New("the last voter cannot be removed")
	// ErrNotReadOnly: the transaction given to View.TxnWithin holds a write.
	ErrNotReadOnly = errors.New("transaction is not read-only")
	// ErrTxnWork: the transaction would visit too many keys, see TxnWork. Nothing of it was carried out.
	ErrTxnWork = errors.New("transaction visits too many keys")
	// ErrAllowance: the response was not built because its Allowance refused it. A write was carried out.
	ErrAllowance = errors.New("response exceeds its allowance")
	// ErrNoSpace: a NOSPACE alarm is on, and the command may add data; or see QuotaError.
	ErrNoSpace = errors.New("database space exceeded")
	// ErrCorrupt: a CORRUPT alarm is on.
	ErrCorrupt = errors.New("corrupt cluster")
	// ErrCommand: the bytes or the value are not a command of this version.
	ErrCommand = errors.New("not a command")
	// ErrArchive: the archive failed, or did not hold what was written. State itself is unharmed, but the member can
	// not answer; the server stops on it.
	ErrArchive = errors.New("archive")
)

// Conditions that a command about users and roles can meet, or a command that its user may not issue.
var (
	ErrUserAlreadyExist     = errors.New("user already exists")
	ErrUserNotFound         = errors.New("user not found")
	ErrRoleAlreadyExist     = errors.New("role already exists")
	ErrRoleEmpty            = errors.New("role name is empty")
	ErrRoleNotFound         = errors.New("role not found")
	ErrPermissionNotGiven   = errors.New("permission not given")
	ErrPermissionDenied     = errors.New("permission denied")
	ErrRoleNotGranted       = errors.New("role is not granted to the user")
	ErrPermissionNotGranted = errors.New("permission is not granted to the role")
	ErrAuthNotEnabled       = errors.New("authentication is not enabled")

	// ErrRootUserNotExist: authentication cannot be enabled while there is no user root.
	ErrRootUserNotExist = errors.New("root user does not exist")
	// ErrRootRoleNotExist: nor while it does not have the role root.
	ErrRootRoleNotExist = errors.New("root user does not have root role")
	// ErrUserEmpty: a user is needed and none is named.
	ErrUserEmpty = errors.New("user name is empty")
	// ErrAuthFailed: the user does not exist, or the password is wrong.
	ErrAuthFailed = errors.New("authentication failed")
	// ErrNoPasswordUser: the user has no password, or the hash is malformed. The text is the one that etcd sends.
	ErrNoPasswordUser = errors.New("auth: authentication failed, password was given for no password user")
	// ErrAuthOldRevision: users or roles have changed since the caller was authenticated.
	ErrAuthOldRevision = errors.New("revision of users and roles is old")
	// ErrInvalidAuthMgmt: the permission's range is malformed, or root would be locked out.
	ErrInvalidAuthMgmt = errors.New("invalid auth management")
)
