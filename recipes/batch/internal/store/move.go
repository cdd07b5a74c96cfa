package store

import (
	"context"
	"slices"

	"github.com/latchkey-go/latchkey/client"
)

const (
	// groupJobs is how many successes share a nested transaction. Each has three operations.
	groupJobs = 32
	// moveJobsMax limits the moves of a transaction, which other clients' writes wait for.
	moveJobsMax = 12 * groupJobs
	// moveBytesMax limits their keys and values. With one more group, they fit into a request of 1.5 MiB.
	moveBytesMax = 256 << 10
)

// Move is a job from Unsettled with its present outcome.
type Move struct {
	Job Job
	To  Outcome
}

// Changes reports whether the outcome is new. If not, only the conditions of the move are checked.
func (m Move) Changes() bool { return m.To != m.Job.Outcome }

// Move records new outcomes; see invariant 2. It skips a job whose key or result has changed since they were read, and
// then reports raced. It returns client.ErrConflict if the batch's header has changed.
//
// Successes move in groups, which is cheaper for the members. The jobs of a group that has raced move one by one.
func (s *Store) Move(ctx context.Context, b Batch, moves []Move) (raced bool, _ error) {
	var successes, others []Move
	for _, m := range moves {
		if m.To.Section == Succeeded {
			successes = append(successes, m)
		} else {
			others = append(others, m)
		}
	}
	skipped, err := s.moveInGroups(ctx, b, successes, groupJobs)
	if err != nil {
		return false, err
	}
	skipped, err = s.moveInGroups(ctx, b, append(others, skipped...), 1)
	return len(skipped) > 0, err
}

// moveInGroups moves the jobs of each group together or not at all, and returns those that it has skipped.
func (s *Store) moveInGroups(ctx context.Context, b Batch, moves []Move, groupSize int) (skipped []Move, _ error) {
	groups := slices.Collect(slices.Chunk(moves, groupSize))
	groupsMax := min(opsMax, moveJobsMax/groupSize)
	for len(groups) > 0 {
		var ops []client.Op
		size := 0
		for len(ops) < min(len(groups), groupsMax) && size < moveBytesMax {
			var txn moveTxn
			for _, m := range groups[len(ops)] {
				s.addMove(&txn, b.Ref(), m)
			}
			ops = append(ops, client.OpTxn(txn.conditions, txn.ops, nil))
			size += txn.size
		}
		res, err := s.ifUnchanged(ctx, b, ops...)
		if err != nil {
			return nil, s.explainDenial(err, jobsOf(groups[:len(ops)]))
		}
		for i, r := range res.Results {
			if !r.Txn.Succeeded {
				skipped = append(skipped, groups[i]...)
			}
		}
		groups = groups[len(ops):]
	}
	return skipped, nil
}

func jobsOf(groups [][]Move) (jobs []Job) {
	for _, m := range slices.Concat(groups...) {
		jobs = append(jobs, m.Job)
	}
	return jobs
}

// moveTxn is the nested transaction of a group.
type moveTxn struct {
	conditions []client.Compare
	ops        []client.Op
	size       int // at least the bytes of their keys and values
}

func (s *Store) addMove(txn *moveTxn, ref Ref, m Move) {
	j := m.Job
	name := j.name()
	from := s.sectionOf(ref, j.Section) + name
	result := j.resultKey()
	txn.size += 3*len(from) + 2*len(result) + 5*len(s.client.Prefix())
	txn.conditions = append(txn.conditions, client.ModRevision(from).Equal(j.Modified))
	if m.To.Section != Succeeded { // a success is final
		txn.conditions = append(txn.conditions, client.ModRevision(result).Equal(j.resultModified))
	}
	if !m.Changes() {
		return
	}
	to := s.sectionOf(ref, m.To.Section) + name
	value := j.value(m.To)
	txn.size += len(value)
	txn.ops = append(txn.ops, client.OpPut(to, value))
	if from != to {
		txn.ops = append(txn.ops, client.OpDelete(from))
	}
	// A dead job keeps its result. A redrive deletes that result, which is how a sweep notices the redrive.
	if j.Result != nil && m.To.Reason != Dead {
		txn.ops = append(txn.ops, client.OpDelete(result))
	}
}
