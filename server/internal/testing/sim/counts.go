package sim

import (
	"fmt"
	"slices"
)

// Counts say how much happened in one run or, added up, in many.
type Counts struct {
	Runs, Events                        int
	Entries, Commands, Acked, Uncertain int
	NotApplied, Repeated                int
	Reads, LocalReads, OldReads         int
	Deferrals                           int // times that a leader sent while it kept messages back
	IdleTicks                           int // times that a loop skipped ticks
	Elections                           int
	Checkpoints, Snapshots, Loads       int
	Compactions, Renewals, Expiries     int
	RenewalsRefused, LeaseReads         int
	Locks, LocksLost, GuardedWrites     int
	WatchCounts
	QuotaCounts
	CheckCounts
	FaultCounts
	MistakeCounts
	StrikesAfter [transitions]int
	Reached      [rareStates]int
}

// WatchCounts say how much the watch streams did.
type WatchCounts struct {
	Watched, ProgressReports       int
	WatchesMoved, WatchesCompacted int
	BlockedSends, ArchiveScans     int
}

// QuotaCounts say how much the quotas of prefixes were used.
type QuotaCounts struct {
	QuotasSet, QuotasRemoved     int
	QuotaRefusals, ReserveWrites int
	QuotaRestarts, QuotaInstalls int // from a checkpoint that has quotas
}

// CheckCounts say how much the oracles have compared.
type CheckCounts struct{ Claims, Digests, Histories, HistoryOps, Undecided int }

// FaultCounts say how many faults there were.
type FaultCounts struct {
	Crashes, PowerCuts, LeaderKills, Restarts int
	TornWrites, SyncFailures                  int
	Corruptions, CorruptionsRefused           int
	Partitions, Isolations, Splits, Rivals    int
	Pauses, Stalls, SlowDisks, Transfers      int
	Reconfigurations, Joined, Promoted        int
	DiskStalls, SlowApplies, Trials           int
	Removed, LongStalls, FailedReads          int
}

// MistakeCounts say what the operator did, and how often members refused a peer or stopped for it.
type MistakeCounts struct {
	Emptied, Rollbacks, Restores, Forces int
	ForcesRefused, Refusals, Stops       int
	Replacements, DNSFailures            int
	FellBack, Exits                      int // of Provisional directories; of members that have not run
}

// Add adds other to c.
func (c *Counts) Add(other Counts) {
	a, b := c.fields(), other.fields()
	for i := range a {
		*a[i].n += *b[i].n
	}
}

// String lists the counts that are not 0.
func (c Counts) String() string {
	out := ""
	for _, f := range c.fields() {
		if *f.n != 0 {
			out += fmt.Sprintf("%s %d, ", f.name, *f.n)
		}
	}
	return out[:max(0, len(out)-2)]
}

type countField struct {
	name string
	n    *int
}

func (c *Counts) fields() []countField {
	return slices.Concat([]countField{
		{"runs", &c.Runs},
		{"events", &c.Events},
		{"entries", &c.Entries},
		{"commands", &c.Commands},
		{"acknowledged", &c.Acked},
		{"uncertain", &c.Uncertain},
		{"not applied", &c.NotApplied},
		{"repeated messages", &c.Repeated},
		{"reads", &c.Reads},
		{"local reads", &c.LocalReads},
		{"reads of old revisions", &c.OldReads},
		{"elections", &c.Elections},
		{"crashes", &c.Crashes},
		{"power cuts", &c.PowerCuts},
		{"leader crashes during writes", &c.LeaderKills},
		{"crashes during a log write", &c.TornWrites},
		{"damaged logs", &c.Corruptions},
		{"damaged logs refused", &c.CorruptionsRefused},
		{"failed syncs", &c.SyncFailures},
		{"restarts", &c.Restarts},
		{"deferrals", &c.Deferrals},
		{"skipped ticks", &c.IdleTicks},
		{"partitions", &c.Partitions},
		{"pauses", &c.Pauses},
		{"stalls", &c.Stalls},
		{"leaders isolated", &c.Isolations},
		{"splits", &c.Splits},
		{"rival candidates", &c.Rivals},
		{"slow disks", &c.SlowDisks},
		{"stalled disks", &c.DiskStalls},
		{"long stalls", &c.LongStalls},
		{"failed reads", &c.FailedReads},
		{"slow appliers", &c.SlowApplies},
		{"trials", &c.Trials},
		{"transfers", &c.Transfers},
		{"changes of members", &c.Reconfigurations},
		{"members joined", &c.Joined},
		{"learners promoted", &c.Promoted},
		{"members removed", &c.Removed},
		{"directories emptied", &c.Emptied},
		{"rollbacks", &c.Rollbacks},
		{"restores", &c.Restores},
		{"forced starts", &c.Forces},
		{"forced starts refused", &c.ForcesRefused},
		{"peers refused", &c.Refusals},
		{"members stopped", &c.Stops},
		{"replacements", &c.Replacements},
		{"DNS failures", &c.DNSFailures},
		{"seeds discarded", &c.FellBack},
		{"starts refused", &c.Exits},
		{"checkpoints", &c.Checkpoints},
		{"snapshots installed", &c.Snapshots},
		{"loads from the WAL", &c.Loads},
		{"compactions", &c.Compactions},
		{"renewals", &c.Renewals},
		{"renewals refused", &c.RenewalsRefused},
		{"reads of leases", &c.LeaseReads},
		{"lease expiries", &c.Expiries},
		{"locks", &c.Locks},
		{"locks lost", &c.LocksLost},
		{"guarded writes", &c.GuardedWrites},
		{"messages checked against the disk", &c.Claims},
		{"digests compared", &c.Digests},
		{"histories checked", &c.Histories},
		{"history operations", &c.HistoryOps},
		{"histories undecided", &c.Undecided},
	}, c.watchFields(), c.quotaFields(), c.coverageFields())
}

// coverageFields are the counts that no long run may leave at 0.
func (c *Counts) coverageFields() (fields []countField) {
	for t := range transitions {
		fields = append(fields, countField{"strikes after " + transitionTable[t].name, &c.StrikesAfter[t]})
	}
	for r := range rareStates {
		fields = append(fields, countField{r.String(), &c.Reached[r]})
	}
	return fields
}

func (c *QuotaCounts) quotaFields() []countField {
	return []countField{
		{"quotas set", &c.QuotasSet},
		{"quotas removed", &c.QuotasRemoved},
		{"writes refused by a quota", &c.QuotaRefusals},
		{"writes into a reserve", &c.ReserveWrites},
		{"restarts with quotas", &c.QuotaRestarts},
		{"installs with quotas", &c.QuotaInstalls},
	}
}

func (c *WatchCounts) watchFields() []countField {
	return []countField{
		{"events watched", &c.Watched},
		{"progress reports", &c.ProgressReports},
		{"watches moved", &c.WatchesMoved},
		{"watches compacted", &c.WatchesCompacted},
		{"sends blocked", &c.BlockedSends},
		{"archive scans", &c.ArchiveScans},
	}
}
