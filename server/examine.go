package server

import "github.com/latchkey-go/latchkey/server/internal/datadir"

// Condition is what a data directory is.
type Condition string

// The conditions.
const (
	// DirFresh: there is no member in it.
	DirFresh = Condition(datadir.DirFresh)
	// DirHealthy: a member can start on it.
	DirHealthy = Condition(datadir.DirHealthy)
	// DirInUse: a process has it open, so that nothing else can be said.
	DirInUse = Condition(datadir.DirInUse)
	// DirEtcd: it is a data directory of etcd.
	DirEtcd = Condition(datadir.DirEtcd)
	// DirForeign: it holds something else, or parts of two members.
	DirForeign = Condition(datadir.DirForeign)
	// DirDamaged: a member's files are not what was written.
	DirDamaged = Condition(datadir.DirDamaged)
	// DirUnreadable: it could not be read to the end.
	DirUnreadable = Condition(datadir.DirUnreadable)
)

// Severity says how bad a finding is.
type Severity string

// The severities.
const (
	SeverityOK      = Severity(datadir.SeverityOK)
	SeverityWarning = Severity(datadir.SeverityWarning)
	SeverityError   = Severity(datadir.SeverityError)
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

// Examine looks at a data directory, explains what it is and whether a member
// can start on it, and changes nothing. No member can start while it looks. It
// reads everything, which takes as long as a start and as much memory.
func Examine(dataDir string) Examination {
	x := datadir.Examine(dataDir)
	out := Examination{
		DataDir: x.DataDir, Condition: Condition(x.Condition), Advice: x.Advice,
		ClusterID: x.ClusterID, MemberID: x.MemberID, Members: x.Members,
		Revision: x.Revision, CheckpointIndex: x.CheckpointIndex, LastIndex: x.LastIndex,
	}
	for _, f := range x.Findings {
		out.Findings = append(out.Findings, Finding{Severity: Severity(f.Severity), Part: f.Part, Text: f.Text, File: f.File, Offset: f.Offset})
	}
	return out
}
