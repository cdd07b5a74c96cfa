package queue

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/forever"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// keptJobsMax limits the keys that the server sorts to trim or list the record.
const keptJobsMax = 1_000_000

// KeepFinished makes the queue keep a record of about its last jobs that have succeeded, expired, or were canceled or
// replaced, each for at most age. Get and Items return them. KeepFinished(ctx, 0, 0) deletes the record and keeps none,
// which is the default. The setting is stored with the queue. It is a request.
//
// The record takes at most about a sixteenth of a quota, and gives way when 70 % are in use.
// A program that needs a job's outcome asks for it with [KeepResult].
func (q *core) KeepFinished(ctx context.Context, age time.Duration, jobs int) error {
	ops := []client.Op{client.OpDelete(schema.KeepKey), client.OpDelete(schema.FinishedPrefix, client.Prefix())}
	switch {
	case age == 0 && jobs == 0:
	case age < time.Second || jobs < 1 || jobs > keptJobsMax:
		return q.wrap("configure", fmt.Errorf("%w: %d jobs for %v; must be 1 to %d for at least 1s", ErrOption, jobs, age, keptJobsMax))
	default:
		value, _ := json.Marshal(schema.Keep{Seconds: int64(forever.Cap(age) / time.Second), Jobs: jobs}) // numbers cannot fail
		ops = []client.Op{client.OpPut(schema.KeepKey, value)}
	}
	return q.wrap("configure", q.store.Write(client.WithReserve(ctx), ops...))
}
