package schema

// blockedAfter is for how many ms the job of a group must have been failing, before the group is blocked.
const blockedAfter = 60_000

// Failing describes a job of a group that has failed and has not ended. Such a job always has an entry, in a parked
// journal or in that of its worker, and Failing moves with the entry. The zero value is for all other jobs.
type Failing struct {
	Since int64  // ms since 1970: its first failure
	Error string // the start of its last failure's error, without what a log must not show
}

// Blocks reports whether the job's group is blocked at a time, in ms since 1970.
func (f Failing) Blocks(now int64) bool { return f.Since > 0 && now-f.Since >= blockedAfter }

// FailingSince returns when the entry's job first failed, as far as the entry shows, or 0. A writer that does not know
// Failing drops that, and the oldest attempt of the history then stands for the first.
func (e Entry) FailingSince() int64 {
	if e.Failing.Since > 0 {
		return e.Failing.Since
	}
	attempts := e.History.Attempts()
	if len(attempts) == 0 {
		return 0
	}
	return attempts[0].Started + attempts[0].Took
}
