package recipes

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const batchStatesLong = `An open batch is unsealed (jobs are still being added), running, canceling or abandoning (it was not sealed in time).
The state of an ended batch is succeeded, failed, canceled or abandoned.`

// batchFailed is the state of a batch that has ended without success only because jobs have failed.
const batchFailed = "failed"

func endedWithoutSuccess(s batch.Status) bool { return !s.Ended.IsZero() && s.Err() != nil }

// batchState returns one of the words of batchStatesLong.
func batchState(s batch.Status) string {
	open := s.Ended.IsZero()
	switch {
	case open && s.Canceled:
		return "canceling"
	case open && s.Abandoned:
		return "abandoning"
	case open && s.Sealed:
		return "running"
	case open:
		return "unsealed"
	case s.Canceled:
		return "canceled"
	case s.Abandoned:
		return "abandoned"
	case s.Err() != nil:
		return batchFailed
	}
	return "succeeded"
}

// batchJSON is a batch in JSON.
type batchJSON struct {
	ID        cmdutil.Text `json:"id"`
	State     string       `json:"state"`
	Pending   int          `json:"pending"`
	Succeeded int          `json:"succeeded"`
	Failed    int          `json:"failed"`
	Started   time.Time    `json:"started"`
	Ended     time.Time    `json:"ended,omitzero"`
	Retryable bool         `json:"retryable,omitempty"`
}

func batchOf(s batch.Status) batchJSON {
	return batchJSON{
		ID: cmdutil.Text(s.ID), State: batchState(s), Pending: s.Pending, Succeeded: s.Succeeded, Failed: s.Failed,
		Started: s.Started.UTC(), Ended: s.Ended.UTC(), Retryable: s.Retryable,
	}
}

func batchSetsAnswer(names []string) cmdutil.Answer {
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			for _, name := range names {
				fmt.Fprintln(w, cmdutil.Printable(name))
			}
		},
		JSON: map[string][]string{"sets": append([]string{}, names...)},
	}
}

func batchesAnswer(batches []batch.Status) cmdutil.Answer {
	t := &cmdutil.Table{Header: []string{"ID", "STATE", "PENDING", "SUCCEEDED", "FAILED", "STARTED", "ENDED"}}
	out := make([]batchJSON, 0, len(batches))
	for _, status := range batches {
		b := batchOf(status)
		out = append(out, b)
		ended := ""
		if !b.Ended.IsZero() {
			ended = b.Ended.Format(time.RFC3339)
		}
		t.Add(status.ID, b.State, strconv.Itoa(b.Pending), strconv.Itoa(b.Succeeded), strconv.Itoa(b.Failed),
			b.Started.Format(time.RFC3339), ended)
	}
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			for _, b := range out {
				fmt.Fprintf(w, "%s\t%s\t%d\t%d\t%d\n", cmdutil.Printable(string(b.ID)), b.State, b.Pending, b.Succeeded, b.Failed)
			}
		},
		Table: t,
		JSON:  map[string][]batchJSON{"batches": out},
	}
}

// batchAnswer is one batch. Each line of its simple form has a name and a value.
func batchAnswer(status batch.Status) cmdutil.Answer {
	b := batchOf(status)
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			fmt.Fprintf(w, "state %s\npending %d\nsucceeded %d\nfailed %d\n", b.State, b.Pending, b.Succeeded, b.Failed)
			fmt.Fprintln(w, "started", b.Started.Format(time.RFC3339))
			if !b.Ended.IsZero() {
				fmt.Fprintln(w, "ended", b.Ended.Format(time.RFC3339))
			}
		},
		Table: batchesAnswer([]batch.Status{status}).Table,
		JSON:  b,
	}
}

// The states of a follow-up besides those of a stored job.
const (
	followUpNone     queue.State = "none"     // the batch is open
	followUpFinished queue.State = "finished" // the job has left its queue
	followUpUnknown  queue.State = "unknown"  // the user may not read the queue
)

// followUpJSON is a batch's follow-up in JSON.
type followUpJSON struct {
	State     queue.State `json:"state"`
	Queue     string      `json:"queue"`
	Job       queue.ID    `json:"job,omitempty"`
	LastError string      `json:"last_error,omitempty"`
}

// batchStatusAnswer is batchAnswer with the pending jobs, the set's sweeper and the follow-up. Scripts may rely on the
// first and the last lines, and on the columns. So what only some batches have is in the middle of the simple
// form, like the line "ended", and is not in the table.
func batchStatusAnswer(status batch.Status, pending pendingJSON, followUp followUpJSON, stats batch.Stats) cmdutil.Answer {
	sweeper := cmp.Or(stats.Sweeper, "none")
	brief := batchAnswer(status)
	t := brief.Table
	t.Header = append(t.Header, "SWEEPER", "FOLLOW-UP")
	t.Rows[0] = append(t.Rows[0], sweeper, string(followUp.State))
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			brief.Simple(w)
			if status.Retryable {
				fmt.Fprintln(w, "retryable true")
			}
			pending.writeLines(w)
			fmt.Fprintln(w, "sweeper", cmdutil.Printable(sweeper))
			fmt.Fprintln(w, "follow-up", followUp.State)
			if followUp.Job != "" {
				fmt.Fprintln(w, "follow-up-job", cmdutil.Printable(string(followUp.Job)))
			}
			if followUp.LastError != "" {
				fmt.Fprintln(w, "follow-up-error", cmdutil.Printable(followUp.LastError))
			}
		},
		Table: t,
		JSON: struct {
			batchJSON
			Sweeper    string       `json:"sweeper"`
			SweepError string       `json:"sweep_error,omitempty"`
			FollowUp   followUpJSON `json:"follow_up"`
			pendingJSON
		}{batchOf(status), stats.Sweeper, stats.SweepError, followUp, pending},
	}
}

// batchFailureJSON is a failed job of a batch in JSON.
type batchFailureJSON struct {
	Queue  cmdutil.Text `json:"queue"`
	Job    queue.ID     `json:"job"`
	Reason batch.Reason `json:"reason"`
	Key    cmdutil.Text `json:"key"`
	Error  string       `json:"error,omitempty"`
}

func batchFailuresAnswer(failures []batch.Failure) cmdutil.Answer {
	t := &cmdutil.Table{Header: []string{"QUEUE", "JOB", "REASON", "KEY", "ERROR"}}
	out := make([]batchFailureJSON, 0, len(failures))
	for _, f := range failures {
		out = append(out, batchFailureJSON{
			Queue: cmdutil.Text(f.Queue), Job: f.Job, Reason: f.Reason, Key: cmdutil.Text(f.Key), Error: f.Error,
		})
		firstLine, _, _ := strings.Cut(f.Error, "\n")
		t.Add(f.Queue, string(f.Job), string(f.Reason), f.Key, firstLine)
	}
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			for _, f := range failures {
				cmdutil.Lines("%s\t%s\t%s\t%s\t%s", f.Queue, string(f.Job), string(f.Reason), f.Key, f.Error)(w)
			}
		},
		Table: t,
		JSON:  map[string][]batchFailureJSON{"failures": out},
	}
}
