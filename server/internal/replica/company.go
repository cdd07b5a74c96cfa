package replica

const (
	// Callers are waited for if they are that many. Fewer are no load worth a delay, and with more a commit's own cost is
	// little beside that of its commands.
	companyLeast = 16
	companyMost  = 256
	// companyRest is for how many commits nobody is waited for where waits are in vain, one after the other.
	companyRest = 256
)

// company is the callers whom a busy leader expects back. Those who write again as soon as they are answered fall into two
// groups, each of which waits for the other's commit and then for its own. If the leader waits for those whom it has just
// answered, they become one group with half the commits, and all are served sooner, provided that they are back in less
// time than a commit takes. (Linux's jbd2 batches syncs for the same reason; see docs/decisions.md.)
type company struct {
	expected int // commands that are to wait before the next append; 0 for any
	rest     int // commits until somebody is expected again
	backoff  int // the rest after the next wait in vain
}

// committed notes a commit of so many commands, while others wait.
func (c *company) committed(commands, waiting int) {
	c.expected, c.rest = 0, max(0, c.rest-1)
	if all := commands + waiting; c.rest == 0 && companyLeast <= all && all <= companyMost {
		c.expected = all - all/8 // not the stragglers
	}
}

// leave notes that so many commands go into the log.
func (c *company) leave(commands int) {
	if c.expected > 0 && commands > 0 {
		*c = company{}
	}
}

// waiting returns how many commands wait for a leader's next append.
func (r *Replica) waiting() int { return r.queue.len() + r.held.commands }

// Expecting reports whether proposals wait for others that have not come yet, until [Replica.Hurry] or the next tick.
func (r *Replica) Expecting() bool {
	return r.pace.busy() && 0 < r.waiting() && r.waiting() < r.company.expected
}

// Hurry gives up on them. The owner calls it when Expecting has been true for about as long as a commit takes.
func (r *Replica) Hurry() {
	if r.Expecting() {
		c := &r.company
		c.expected, c.rest, c.backoff = 0, c.backoff, min(4*c.backoff+4, companyRest)
	}
}

// patientMark is the Context of a follower's proposal whose commands are all patient. Raft has no use for that field there.
const patientMark = "p"

// lingering reports whether all that waits at a busy leader is patient. The order of its proposals stays as it is.
func (r *Replica) lingering() bool {
	return r.pace.busy() && r.waiting() > 0 && !r.queue.pressing && !r.held.pressing && len(r.changes.waiting) == 0
}
