package datadir

// Condition is what a data directory is.
type Condition string

// The conditions.
const (
	// DirFresh: there is no member in it.
	DirFresh Condition = "fresh"
	// DirHealthy: a member can start on it.
	DirHealthy Condition = "healthy"
	// DirInUse: a process has it open, so that nothing else can be said.
	DirInUse Condition = "in use"
	// DirEtcd: it is a data directory of etcd.
	DirEtcd Condition = "etcd"
	// DirForeign: it holds something else, or parts of two members.
	DirForeign Condition = "foreign"
	// DirDamaged: a member's files are not what was written.
	DirDamaged Condition = "damaged"
	// DirUnreadable: it could not be read to the end.
	DirUnreadable Condition = "unreadable"
)

// Severity says how bad a finding is.
type Severity string

// The severities.
const (
	SeverityOK      Severity = "ok"
	SeverityWarning Severity = "warning"
	SeverityError   Severity = "error"
)

// Finding is one thing that Examine saw.
type Finding struct {
	Severity Severity
	Part     string // "lock", "files", "checkpoint", "log", "together", "disk" or "permissions"
	Text     string // one sentence
	// File and Offset say where damage is; empty when the finding is not of one place.
	File   string
	Offset int64
}

// Examination is what Examine found.
type Examination struct {
	DataDir   string
	Condition Condition
	Findings  []Finding
	// Advice is one sentence that says what to do.
	Advice string
	// What the member's files say of it, as far as they could be read.
	ClusterID, MemberID uint64
	Members             int
	Revision            int64
	CheckpointIndex     uint64 // last entry that the checkpoint has
	LastIndex           uint64 // last entry of the log
}
