package queue_test

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// cancelSignals is the prefix of the keys that notify workers of a canceled job. The job's ID follows.
const cancelSignals = "q/q/m/x/"

// keyCall is a successful call that cancels the job of a unique key: an enqueue with Replace, or CancelUnique.
type keyCall struct {
	key      string
	from, to time.Time
	// The call has committed after the revision before, and not after the revision after.
	before, after client.Revision
	earlierJobs   int // how many jobs were enqueued before it

	isRemoval bool       // it is CancelUnique
	removed   bool       // the result of CancelUnique
	canceled  *jobRecord // set by matchSignals
}

// cancelSignal is the write of a key below cancelSignals.
type cancelSignal struct {
	id       queue.ID
	revision client.Revision
}

// recentKey returns the unique key of one of the last jobs that have one, or "". That job is likely to hold it still.
func (w *world) recentKey() string {
	var keys []string
	for _, j := range w.order {
		if j.unique != "" {
			keys = append(keys, j.unique)
		}
	}
	if len(keys) == 0 {
		return ""
	}
	return keys[max(0, len(keys)-between(w.rand, 1, 3))]
}

// watchSignals records the cancel signals until stop is called.
func (w *world) watchSignals(p *process) (stop func()) {
	first := p.client.Seen() + 1
	return w.background(func(ctx context.Context) error {
		for event, err := range p.client.Watch(ctx, cancelSignals, client.Prefix(), client.FromRevision(first)) {
			if err != nil && ctx.Err() == nil {
				return err
			}
			if err == nil && event.Type == client.EventPut {
				id := queue.ID(strings.TrimPrefix(event.KV.Key, cancelSignals))
				w.mu.Lock()
				w.signals = append(w.signals, cancelSignal{id: id, revision: event.KV.ModRevision})
				w.mu.Unlock()
			}
		}
		return nil
	})
}

// cancelRecent calls CancelUnique for a recent key, if there is one.
func (w *world) cancelRecent(p *process) {
	key := w.recentKey()
	if key == "" {
		return
	}
	call := &keyCall{key: key, from: time.Now(), before: p.client.Seen(), earlierJobs: len(w.order), isRemoval: true}
	removed, err := p.CancelUnique(w.t.Context(), key)
	require.NoError(w.t, err)
	call.removed = removed
	call.to = time.Now()
	call.after = p.client.Seen()
	w.keyCalls = append(w.keyCalls, call)
}

// recordReplaces records the accepted jobs with Replace. They come from one call, which has committed between two revisions.
func (w *world) recordReplaces(jobs []*jobRecord, before, after client.Revision) {
	for _, j := range jobs {
		if j.replaces && j.id != "" {
			w.keyCalls = append(w.keyCalls, &keyCall{
				key: j.unique, from: j.offered, to: j.accepted, before: before, after: after, earlierJobs: slices.Index(w.order, j),
			})
		}
	}
}

// matchSignals marks the jobs that were canceled. Each signal needs a call of its own, for its job's key and at its revision.
func (w *world) matchSignals() {
	for _, signal := range w.signals {
		n := slices.IndexFunc(w.order, func(j *jobRecord) bool { return j.id == signal.id })
		if n < 0 {
			w.expect(false, "the unknown job %s was canceled", signal.id)
			continue
		}
		j := w.order[n]
		i := slices.IndexFunc(w.keyCalls, func(c *keyCall) bool {
			atRevision := c.before < signal.revision && signal.revision <= c.after
			return atRevision && c.key == j.unique && n < c.earlierJobs && c.canceled == nil
		})
		if i < 0 || j.canceledBy != nil {
			w.expect(false, "%s was canceled without a cause", j.value)
			continue
		}
		j.canceledBy = w.keyCalls[i]
		j.canceledBy.canceled = j
	}
}

// checkKeyCalls checks what the calls have canceled and reported, and that no replacement was refused for lack of room.
func (w *world) checkKeyCalls() {
	for _, c := range w.keyCalls {
		w.expect(!w.wasHeld(c.key, c.from, c.to), "a call has left the job of the key %s", c.key)
		w.expect(!c.isRemoval || c.removed == (c.canceled != nil), "CancelUnique of %s has wrongly returned %t", c.key, c.removed)
		w.expect(c.isRemoval || c.canceled == nil || c.canceled.window == 0, "a job with a window on %s was replaced", c.key)
	}
	for _, j := range w.order {
		if j.replaces && !j.foundFull.IsZero() {
			w.expect(!w.wasHeld(j.unique, j.offered, j.foundFull), "%s needed no room", j.value)
		}
	}
}

// wasHeld reports whether one job without a window has certainly held the key throughout a time.
func (w *world) wasHeld(key string, from, to time.Time) bool {
	return slices.ContainsFunc(w.order, func(j *jobRecord) bool {
		return j.id != "" && j.unique == key && j.window == 0 && j.accepted.Before(from) && j.freed().After(to)
	})
}

// checkCanceled checks the calls of a canceled job. undisturbed says that no worker's watch can have been behind.
func (w *world) checkCanceled(j *jobRecord, undisturbed bool) {
	if len(j.calls) == 0 {
		return
	}
	w.checkRetries(j)
	first, last := j.calls[0], j.calls[len(j.calls)-1]
	w.expect(!j.untilStart || !first.start.Before(j.canceledBy.from), "%s was canceled after its start had freed its key", j.value)
	w.expect(!undisturbed || !last.end.After(j.canceledBy.to), "%s ran for %v after it was canceled", j.value, last.end.Sub(j.canceledBy.to))
}
