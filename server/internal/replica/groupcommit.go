package replica

const (
	// The delay applies between these numbers of commands. Fewer are no load worth a delay, and with more a commit's own
	// cost is small beside that of its commands.
	groupMin = 16
	groupMax = 256
	// groupBackoffMax is for how many commits the delay is off after it has repeatedly expired.
	groupBackoffMax = 256
)

// groupCommit delays a busy leader's append so that clients that were just answered can join the batch. Clients that write
// again at once fall into two groups, each of which waits for the other's commit and then for its own. The delay merges
// them, which halves the commits and serves all sooner if they are back in less time than a commit takes. (Linux's jbd2
// batches syncs for the same reason; see docs/internals/decisions.md.)
type groupCommit struct {
	expected int // commands that the next append waits for; 0 for any
	skip     int // commits until the delay applies again
	backoff  int // skip after the next delay that expires
}

// committed notes a commit of so many commands, while others wait.
func (g *groupCommit) committed(commands, waiting int) {
	g.expected, g.skip = 0, max(0, g.skip-1)
	if all := commands + waiting; g.skip == 0 && groupMin <= all && all <= groupMax {
		g.expected = all - all/8 // not the stragglers
	}
}

// proposed notes that so many commands go into the log.
func (g *groupCommit) proposed(commands int) {
	if g.expected > 0 && commands > 0 {
		*g = groupCommit{}
	}
}

// waiting returns how many commands wait for a leader's next append.
func (r *Replica) waiting() int { return r.queue.len() + r.held.commands }

// DelayingCommit reports whether proposals wait for others to join their batch, until [Replica.EndCommitDelay] or the next tick.
func (r *Replica) DelayingCommit() bool {
	return r.lazy.busy() && 0 < r.waiting() && r.waiting() < r.group.expected
}

// EndCommitDelay ends that wait. The owner calls it when DelayingCommit has been true for about as long as a commit takes.
func (r *Replica) EndCommitDelay() {
	if r.DelayingCommit() {
		g := &r.group
		g.expected, g.skip, g.backoff = 0, g.backoff, min(4*g.backoff+4, groupBackoffMax)
	}
}

// deferrableMark is the Context of a follower's proposal whose commands are all deferrable. Raft has no use for that field there.
const deferrableMark = "p"

// deferringProposals reports whether all that waits at a busy leader is deferrable. The order of its proposals stays as it is.
func (r *Replica) deferringProposals() bool {
	return r.lazy.busy() && r.waiting() > 0 && !r.queue.urgent && !r.held.urgent && len(r.changes.waiting) == 0
}
