package server

import "github.com/latchkey-go/latchkey/server/internal/datadir"

// Condition is the overall state of a data directory.
type Condition string

// The conditions.
const (
	// DirFresh: it holds no member.
	DirFresh = Condition(datadir.DirFresh)
	// DirHealthy: a member can start on it.
	DirHealthy = Condition(datadir.DirHealthy)
	// DirInUse: a process has it open, so it was not examined.
	DirInUse = Condition(datadir.DirInUse)
	// DirEtcd: it is a data directory of etcd.
	DirEtcd = Condition(datadir.DirEtcd)
	// DirForeign: it holds something else, or parts of two members.
	DirForeign = Condition(datadir.DirForeign)
	// DirDamaged: a member's files are corrupt.
	DirDamaged = Condition(datadir.DirDamaged)
	// DirUnreadable: it could not be read to the end.
	DirUnreadable = Condition(datadir.DirUnreadable)
)

// Severity is how serious a finding is.
type Severity string

// The severities.
const (
	SeverityOK      = Severity(datadir.SeverityOK)
	SeverityWarning = Severity(datadir.SeverityWarning)
	SeverityError   = Severity(datadir.SeverityError)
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

// Examine reports what a data directory holds and whether a member can start on it, without changing it. No member can
// start meanwhile. It reads everything, which takes as much time and memory as a start.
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
