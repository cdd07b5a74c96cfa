// Package runbook names the entries of docs/runbook.md. Every finding of the console and every
// alert in deploy/prometheus links to one.
package runbook

// Entry is one entry of the runbook. Its value is the anchor of its heading.
type Entry string

// The entries on the cluster.
const (
	MemberDown      Entry = "member-down"
	NoLeader        Entry = "no-leader"
	Learner         Entry = "learner-not-promoted"
	SlowMember      Entry = "slow-member"
	StoreFull       Entry = "store-full"
	PrefixFull      Entry = "prefix-full"
	Corruption      Entry = "corruption"
	FileDescriptors Entry = "file-descriptors"
	BackupLate      Entry = "backup-late"
	Certificate     Entry = "certificate-expires"
)

// The entries on queues and topics.
const (
	Stalled      Entry = "work-stalled"
	Blocked      Entry = "partition-blocked"
	NoWorker     Entry = "no-worker"
	Backlog      Entry = "backlog"
	HandlersFail Entry = "handlers-fail"
	HandlersHang Entry = "handlers-hang"
	DeadLetters  Entry = "dead-letters"
	WorkDropped  Entry = "work-dropped"
	SendsFail    Entry = "sends-fail"
	CronMissed   Entry = "cron-missed"
)

// The entries on locks, elections and services.
const (
	LockHeldLong       Entry = "lock-held-long"
	HoldLost           Entry = "hold-lost"
	ElectionLeaderless Entry = "election-leaderless"
	ServiceEmpty       Entry = "service-empty"
)

// NotSeen is the entry for whatever could not be read or checked.
const NotSeen Entry = "not-seen"

// URL returns the address of the entry.
func (e Entry) URL() string {
	return "https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#" + string(e)
}
