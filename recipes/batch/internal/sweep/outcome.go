package sweep

import (
	"slices"

	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/internal/traceback"
	"github.com/latchkey-go/latchkey/recipes/batch/internal/store"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// errorBytesMax limits the stored error of a job.
const errorBytesMax = 256

func failure(reason, text string) store.Outcome {
	return store.Outcome{Section: store.Failed, Reason: reason, Error: layout.TruncateText(traceback.Strip(text), errorBytesMax)}
}

func anyResult(jobs []store.Job) bool {
	return slices.ContainsFunc(jobs, func(j store.Job) bool { return j.Result != nil })
}

// movesByResult returns the moves of the jobs whose results differ from their recorded outcomes.
func movesByResult(jobs []store.Job) []store.Move {
	var moves []store.Move
	for _, j := range jobs {
		if j.Result == nil {
			continue
		}
		move := store.Move{Job: j, To: outcomeOfResult(*j.Result)}
		if move.Changes() {
			moves = append(moves, move)
		}
	}
	return moves
}

func isAlive(info queue.Info) bool { return info.State != "" && info.State != queue.Dead }

func outcomeOfResult(r store.Result) store.Outcome {
	switch {
	case r.Expired:
		return failure(store.Expired, r.Error)
	case r.Dead:
		return failure(store.Dead, r.Error)
	}
	return store.Outcome{Section: store.Succeeded}
}

// outcomeWithoutResult judges a job by its state in its queue, which is empty if the job is not there.
func outcomeWithoutResult(recorded store.Outcome, info queue.Info) store.Outcome {
	switch {
	case isAlive(info):
		return store.Outcome{Section: store.Pending}
	case recorded.Section == store.Failed:
		return recorded
	case info.State == queue.Dead: // a dead letter outlives its result
		return failure(store.Dead, info.LastError)
	}
	return failure(store.Removed, "")
}
