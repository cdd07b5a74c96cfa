package recipes

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/traceback"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// jobJSON is a job in JSON.
type jobJSON struct {
	ID        queue.ID         `json:"id"`
	State     queue.State      `json:"state"`
	Job       cmdutil.Text     `json:"job"`
	Messages  int              `json:"messages,omitempty"`
	Attempts  int              `json:"attempts"`
	Crashes   int              `json:"crashes,omitempty"`
	Enqueued  time.Time        `json:"enqueued,omitzero"`
	Due       time.Time        `json:"due,omitzero"`
	Ended     time.Time        `json:"ended,omitzero"` // when it finished or died
	Group     string           `json:"group,omitempty"`
	Tenant    cmdutil.Text     `json:"tenant,omitempty"`
	Waiting   queue.WaitReason `json:"waiting,omitempty"`
	Unique    cmdutil.Text     `json:"unique,omitempty"`
	Priority  int              `json:"priority,omitempty"`
	Worker    string           `json:"worker,omitempty"`
	LastError string           `json:"last_error,omitempty"`
	Progress  json.RawMessage  `json:"progress,omitempty"`
	Result    json.RawMessage  `json:"result,omitempty"`
	History   []attemptJSON    `json:"history,omitempty"` // lists leave it out
}

// attemptJSON is a failed attempt in JSON.
type attemptJSON struct {
	Started time.Time `json:"started"`
	Seconds float64   `json:"seconds"`
	Worker  string    `json:"worker"`
	Error   string    `json:"error"`
}

func jobOf(in queue.Info) jobJSON {
	out := jobJSON{
		ID: in.ID, State: in.State, Job: cmdutil.Text(in.Payload), Attempts: in.Attempts, Crashes: in.Crashes,
		Enqueued: in.Enqueued.UTC(), Due: in.Due.UTC(), Ended: cmp.Or(in.Ended, in.Died).UTC(),
		Group: in.Group, Unique: cmdutil.Text(in.Unique), Priority: in.Priority, Worker: in.Worker, LastError: in.LastError,
		Tenant: cmdutil.Text(in.Tenant), Progress: in.Progress, Result: in.Result,
	}
	if in.Messages > 1 {
		out.Messages = in.Messages
	}
	return out
}

func jobWithHistory(in queue.Info) jobJSON {
	out := jobOf(in)
	for _, a := range in.History {
		out.History = append(out.History, attemptJSON{a.Started.UTC(), a.Took.Seconds(), a.Worker, a.Error})
	}
	return out
}

// timeText returns "" for the zero time.
func timeText(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.Format(time.RFC3339)
}

// labeled returns a further field of a line, or "" if the value is empty.
func labeled(name, value string) string {
	if value == "" {
		return ""
	}
	return "\t" + name + "=" + cmdutil.Printable(value)
}

// line is the simple form of a job, without a line break. Scripts rely on the positions of the first three fields.
func (j jobJSON) line() string {
	line := fmt.Sprintf("%s\t%s\t%s", j.ID, j.State, cmdutil.Printable(string(j.Job)))
	line += labeled("due", timeText(j.Due)) + labeled("group", j.Group) + labeled("tenant", string(j.Tenant))
	line += labeled("unique", string(j.Unique)) + labeled("waiting", string(j.Waiting))
	if isFinished(j.State) {
		line += labeled("ended", timeText(j.Ended))
	}
	return line + labeled("progress", string(j.Progress)) + labeled("result", string(j.Result))
}

func (j jobJSON) errorSummary() string {
	first, _, _ := strings.Cut(j.LastError, "\n")
	return first
}

var jobColumns = []string{"ID", "STATE", "FAILED", "CRASHED", "ENQUEUED", "DUE", "ENDED", "GROUP", "UNIQUE", "JOB", "LAST ERROR"}

// cells returns the values of jobColumns.
func (j jobJSON) cells() []string {
	return []string{
		string(j.ID), string(j.State), strconv.Itoa(j.Attempts), strconv.Itoa(j.Crashes), timeText(j.Enqueued), timeText(j.Due), timeText(j.Ended),
		j.Group, string(j.Unique), string(j.Job), j.errorSummary(),
	}
}

// addOptionalColumns appends those columns that one of the table's jobs has a value for. They come last, so that the others
// keep their positions.
func addOptionalColumns(t *cmdutil.Table, jobs ...jobJSON) {
	add := func(name string, cell func(jobJSON) string) {
		if !slices.ContainsFunc(jobs, func(j jobJSON) bool { return cell(j) != "" }) {
			return
		}
		t.Header = append(t.Header, name)
		for i, j := range jobs {
			t.Rows[i] = append(t.Rows[i], cell(j))
		}
	}
	add("TENANT", func(j jobJSON) string { return string(j.Tenant) })
	add("WAITING", func(j jobJSON) string { return string(j.Waiting) })
}

// jobsAnswer lists jobs, with the reasons why some of them wait.
func jobsAnswer(jobs []queue.Info, reasons map[queue.ID]queue.WaitReason) cmdutil.Answer {
	t := &cmdutil.Table{Header: slices.Clone(jobColumns)}
	out := make([]jobJSON, 0, len(jobs))
	for _, in := range jobs {
		j := jobOf(in)
		j.Waiting = reasons[in.ID]
		out = append(out, j)
		t.Add(j.cells()...)
	}
	addOptionalColumns(t, out...)
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			for _, j := range out {
				fmt.Fprintln(w, j.line())
			}
		},
		Table: t,
		JSON:  map[string]any{"jobs": out},
	}
}

// jobAnswer is the job as in a list, followed by its failed attempts and the traceback of the last one.
func jobAnswer(in queue.Info, reason queue.WaitReason) cmdutil.Answer {
	j := jobWithHistory(in)
	j.Waiting = reason
	t := &cmdutil.Table{Header: slices.Concat(jobColumns, []string{"PROGRESS", "RESULT"})}
	t.Add(append(j.cells(), string(j.Progress), string(j.Result))...)
	addOptionalColumns(t, j)
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			fmt.Fprintln(w, j.line())
			for _, a := range j.History {
				fmt.Fprintf(w, "%s\t%s\t%s\n", timeText(a.Started), cmdutil.Printable(a.Worker), cmdutil.Printable(a.Error))
			}
			for line := range strings.Lines(traceback.ParseFailure(j.LastError).Traceback) {
				fmt.Fprintf(w, "\t%s\n", cmdutil.Printable(strings.TrimSuffix(line, "\n")))
			}
		},
		Table: t,
		JSON:  j,
	}
}

// jobChangeAnswer is a job as one line of a stream, which has no widths to align a table to.
func jobChangeAnswer(in queue.Info) cmdutil.Answer {
	j := jobWithHistory(in)
	line := j.line()
	if j.Attempts > 0 {
		line += labeled("failed", strconv.Itoa(j.Attempts))
	}
	line += labeled("error", j.errorSummary())
	return cmdutil.Answer{Simple: func(w *cmdutil.Printer) { fmt.Fprintln(w, line) }, JSON: j}
}
