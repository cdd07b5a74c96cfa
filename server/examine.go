package server

import "github.com/latchkey-go/latchkey/server/internal/datadir"

// Condition is the overall state of a data directory.
type Condition = datadir.Condition

// The conditions.
const (
	// DirFresh: it holds no member.
	DirFresh = datadir.DirFresh
	// DirHealthy: a member can start on it.
	DirHealthy = datadir.DirHealthy
	// DirInUse: a process has it open, so it was not examined.
	DirInUse = datadir.DirInUse
	// DirEtcd: it is a data directory of etcd.
	DirEtcd = datadir.DirEtcd
	// DirForeign: it holds something else, or parts of two members.
	DirForeign = datadir.DirForeign
	// DirDamaged: a member's files are corrupt.
	DirDamaged = datadir.DirDamaged
	// DirUnreadable: it could not be read to the end.
	DirUnreadable = datadir.DirUnreadable
)

// Severity is how serious a finding is.
type Severity = datadir.Severity

// The severities.
const (
	SeverityOK      = datadir.SeverityOK
	SeverityWarning = datadir.SeverityWarning
	SeverityError   = datadir.SeverityError
)

// Finding is one observation of Examine: a Severity, the Part of the directory that it is about, and a sentence in Text.
// File and Offset locate corruption.
type Finding = datadir.Finding

// Examination is what Examine found: the Condition of DataDir, the Findings, and a sentence of Advice. It also has what
// could be read from the member's files: ClusterID, MemberID, Members, Revision, CheckpointIndex and LastIndex.
type Examination = datadir.Examination

// Examine reports what a data directory holds and whether a member can start on it, without changing it. No member can
// start meanwhile. It reads everything, which takes as much time and memory as a start.
func Examine(dataDir string) Examination { return datadir.Examine(dataDir) }
