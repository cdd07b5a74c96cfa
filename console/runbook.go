package console

// runbookEntry is one entry of docs/runbook.md. Its value is the anchor of its heading. Every finding of the console and
// every alert in deploy/prometheus links to one.
type runbookEntry string

// The entries on the cluster.
const (
	runbookMemberDown      runbookEntry = "member-down"
	runbookNoLeader        runbookEntry = "no-leader"
	runbookLearner         runbookEntry = "learner-not-promoted"
	runbookSlowMember      runbookEntry = "slow-member"
	runbookStoreFull       runbookEntry = "store-full"
	runbookDiskFull        runbookEntry = "disk-full"
	runbookPrefixFull      runbookEntry = "prefix-full"
	runbookCorruption      runbookEntry = "corruption"
	runbookFileDescriptors runbookEntry = "file-descriptors"
	runbookBackupLate      runbookEntry = "backup-late"
	runbookCertificate     runbookEntry = "certificate-expires"
)

// The entries on queues and topics.
const (
	runbookStalled      runbookEntry = "work-stalled"
	runbookOrderBlocked runbookEntry = "key-or-group-blocked"
	runbookBlocked      runbookEntry = "partition-blocked"
	runbookNoWorker     runbookEntry = "no-worker"
	runbookBacklog      runbookEntry = "backlog"
	runbookHandlersFail runbookEntry = "handlers-fail"
	runbookHandlersHang runbookEntry = "handlers-hang"
	runbookDeadLetters  runbookEntry = "dead-letters"
	runbookWorkDropped  runbookEntry = "work-dropped"
	runbookSendsFail    runbookEntry = "sends-fail"
	runbookCronMissed   runbookEntry = "cron-missed"
)

// The entries on batches and SQL outboxes. Only alerts link to the latter, because the console reads no SQL database.
const (
	runbookBatchFailed   runbookEntry = "batch-failed"
	runbookBatchWaits    runbookEntry = "batch-does-not-end"
	runbookBatchUnswept  runbookEntry = "batch-not-swept"
	runbookBatchUnsealed runbookEntry = "batch-not-sealed"
	runbookFollowUpDead  runbookEntry = "follow-up-dead"
	runbookOutboxWaits   runbookEntry = "outbox-rows-wait"
	runbookOutboxFails   runbookEntry = "outbox-relay-fails"
	runbookOutboxRefused runbookEntry = "outbox-rows-refused"
)

// The entries on locks, elections and services.
const (
	runbookLockHeldLong       runbookEntry = "lock-held-long"
	runbookHoldLost           runbookEntry = "hold-lost"
	runbookElectionLeaderless runbookEntry = "election-leaderless"
	runbookServiceEmpty       runbookEntry = "service-empty"
)

// runbookNotSeen is the entry for whatever could not be read or checked.
const runbookNotSeen runbookEntry = "not-seen"

// URL returns the address of the entry.
func (e runbookEntry) URL() string {
	return "https://github.com/latchkey-go/latchkey/blob/main/docs/runbook.md#" + string(e)
}
