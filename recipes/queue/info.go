package queue

import (
	"encoding/json"
	"time"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/admin"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// State is a job's state.
type State string

// The states of a job.
const (
	Ready   State = "ready"
	Delayed State = "delayed" // waiting for its due time or the end of a backoff
	Running State = "running" // claimed by a worker: running or about to
	Dead    State = "dead"

	// The states of a finished job; see [Queue.KeepFinished].
	Succeeded State = schema.Succeeded
	Canceled  State = schema.Canceled
	Replaced  State = schema.Replaced
	Expired   State = schema.Expired
	// Finished selects all four in a [Filter].
	Finished State = admin.Finished
)

// Info describes a job, a dead letter or a finished job.
//
// A finished job that only [KeepResult] keeps has no payload and no headers, and can lack all but its ID, State, Ended and
// Result. So that it fits into 8 KiB, one that [Queue.KeepFinished] keeps can lack its payload, its result and its headers.
type Info struct {
	ID        ID
	State     State
	Payload   []byte
	Messages  int // 1, unless Get was given the ID of a whole chunk
	Attempts  int // failed attempts
	Crashes   int
	Enqueued  time.Time
	Due       time.Time // of a delayed job
	Died      time.Time // of a dead letter; zero if it was not recorded
	Group     string
	Tenant    string
	Priority  int
	Header    map[string]string
	LastError string
	Worker    string // the worker that has claimed it; of a job that has succeeded, "host:pid"
	// Started is when the attempt of a running job began. A worker stores that only after 5 to 10 s; until then it is zero.
	// Of a job that has succeeded, it is when the last attempt began.
	Started time.Time
	// History has the last five failed attempts, oldest first.
	History []FailedAttempt
	// Unique is the [Unique] key that the job was enqueued with, also after the key was freed. Of a key above 256 bytes, it has
	// the start and "…".
	Unique string
	// Progress is the JSON of [RawJob.SetProgress], until the job has finished. Listings leave it out.
	Progress json.RawMessage
	// Ended is when the job has finished. It is zero for all other jobs, also for a dead letter.
	Ended time.Time
	// Result is the JSON of [RawJob.SetResult], of a job that has succeeded.
	Result json.RawMessage

	cursor  string
	created int64 // the create revision of its item
}

// FailedAttempt is a run of a job that has failed.
type FailedAttempt struct {
	Started time.Time
	Took    time.Duration
	Worker  string // its host name and process ID, as "host:pid"
	Error   string // the first 256 bytes
}

// Retrying reports whether the job has had a failure or a crash, and waits for or runs another attempt.
func (in Info) Retrying() bool {
	return in.State != Dead && in.Ended.IsZero() && in.Attempts+in.Crashes > 0
}

func infoOf(j admin.Job) Info {
	if j.Item == nil {
		return Info{}
	}
	in := Info{
		ID: ID(j.Job), State: State(j.State), Payload: j.Payload, Messages: j.Jobs(), Attempts: j.Failures, Crashes: j.Crashes,
		Group: j.Group, Priority: j.Lane, Header: j.Header, LastError: j.LastError, Worker: j.Worker, Unique: j.KeyText,
		Enqueued: timeOf(j.Enqueued), Due: timeOf(j.Due), Started: timeOf(j.Started), Died: timeOf(j.Died), Ended: timeOf(j.Ended),
		Tenant: j.Tenant, Progress: j.Progress, cursor: j.Cursor(), created: j.Create,
	}
	if len(j.Value) > 0 {
		in.Result = j.Value
	}
	for _, a := range j.History.Attempts() {
		in.History = append(in.History, FailedAttempt{time.UnixMilli(a.Started), time.Duration(a.Took) * time.Millisecond, a.Worker, a.Error})
	}
	return in
}

// timeOf converts ms since 1970. 0 is the zero time.
func timeOf(ms int64) time.Time {
	if ms <= 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms)
}

// Cursor returns the job's position in a listing, for [Filter.After]. It stays valid when the job is gone.
func (in Info) Cursor() string { return in.cursor }
