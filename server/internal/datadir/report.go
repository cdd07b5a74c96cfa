package datadir

// Condition is the overall state of a data directory.
type Condition string

// The conditions. Package server exports and documents them.
const (
	DirFresh      Condition = "fresh"
	DirHealthy    Condition = "healthy"
	DirInUse      Condition = "in use"
	DirEtcd       Condition = "etcd"
	DirForeign    Condition = "foreign"
	DirDamaged    Condition = "damaged"
	DirUnreadable Condition = "unreadable"
)

// Severity is how serious a finding is.
type Severity string

// The severities.
const (
	SeverityOK      Severity = "ok"
	SeverityWarning Severity = "warning"
	SeverityError   Severity = "error"
)

// Finding is one observation of Examine.
type Finding struct {
	Severity Severity
	Part     string // "lock", "files", "checkpoint", "log", "together", "disk" or "permissions"
	Text     string // one sentence
	// File and Offset locate corruption; they are zero for other findings.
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
	// From the member's files, as far as they could be read.
	ClusterID, MemberID uint64
	Members             int
	Revision            int64
	CheckpointIndex     uint64 // last entry that the checkpoint has
	LastIndex           uint64 // last entry of the WAL
}
