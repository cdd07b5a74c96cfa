package barrier

import "github.com/latchkey-go/latchkey/internal/layout"

// keys are the names of a barrier's keys. A counter's value is its version: each write adds one.
type keys struct {
	record   string
	all      string // prefix of all that follow
	members  string // prefix; a leased key for each member
	arrivals string // prefix; a leased key for each member that has arrived in this phase
	finished string // prefix; a key without a lease for each member that has finished inside a double barrier that breaks
	counters string // prefix of all that follow

	joined    string // counts members
	left      string // counts those that left in order or withdrew
	withdrawn string // counts those that withdrew, if terms.countsWithdrawals
	gaveUp    string // written by every other removal, so that each one changes a counter
}

func keysOf(name string) keys {
	counters := name + layout.BarrierCountersDir
	return keys{
		record:   name + layout.BarrierSuffix,
		all:      name + layout.BarrierDir,
		members:  name + layout.BarrierMembersDir,
		arrivals: name + layout.BarrierArrivalsDir,
		finished: name + layout.BarrierFinishedDir,
		counters: counters,

		joined: counters + "came", left: counters + "left", withdrawn: counters + "withdrawn", gaveUp: counters + "gaveup",
	}
}
