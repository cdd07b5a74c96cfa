//go:build integration

package delivery

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// keyKind is how a program uses a unique key.
type keyKind int

const (
	reminder        keyKind = iota // the key is held until its job is done
	groupedReminder                // and its jobs are in a group
	debounced                      // the key is free from its job's start, and its jobs are in a group
	repeating                      // a reminder whose handler enqueues a successor, up to lastTick
	keyKinds
)

const (
	lastTick = 3
	// noKey marks a job that only fills a batch.
	noKey uniqueKey = -1
	// effectFormat takes the fields of a version.
	effectFormat = effectPrefix + "%d/%d/%d"
)

// uniqueKey is a key of queue.Unique. Consecutive keys take the kinds in turn.
type uniqueKey int

func (k uniqueKey) String() string  { return strconv.Itoa(int(k)) }
func (k uniqueKey) kind() keyKind   { return keyKind(k) % keyKinds }
func (k uniqueKey) isGrouped() bool { return k.kind() == groupedReminder || k.kind() == debounced }

// options returns the options of the key's jobs, without Replace.
func (k uniqueKey) options(delay time.Duration) []queue.EnqueueOption {
	until := queue.Done()
	if k.kind() == debounced {
		until = queue.Start()
	}
	opts := []queue.EnqueueOption{queue.Unique(k.String(), until), queue.Delay(delay)}
	if k.isGrouped() {
		opts = append(opts, queue.Group(k.String()))
	}
	return opts
}

// version is the value of a keyed job.
type version struct {
	Key    uniqueKey
	Change int // that has enqueued the job, or the first job of its chain
	Tick   int // how many jobs precede it in its chain
}

// effectKey is the key that the job's transaction writes.
func (v version) effectKey() string { return fmt.Sprintf(effectFormat, v.Key, v.Change, v.Tick) }

// isLastTick reports whether the job has no successor.
func (v version) isLastTick() bool { return v.Key.kind() != repeating || v.Tick == lastTick }

// change is a replace or a removal. Its caller sets the fields, and the checks read them after the last call.
type change struct {
	n         int // counts the changes of a run, from 1
	lastBegun int // the n of the newest change when the call returned
	returned  time.Time
	err       error
	seen      client.Revision // by the caller, after the call

	isRemoval    bool
	removed      bool     // the result of CancelUnique
	mayLackFence bool     // the key was free, and the store may have been full
	journals     journals // just after an acknowledged removal
}

func (c *change) String() string {
	what := "replace"
	if c.isRemoval {
		what = fmt.Sprintf("removal (removed: %t)", c.removed)
	}
	return fmt.Sprintf("change %d, a %s that returned %v at revision %d", c.n, what, c.err, c.seen)
}

func (c *change) isAcknowledged() bool { return c.err == nil }
func (c *change) isRefused() bool      { return c.err != nil && !errors.Is(c.err, client.ErrUncertain) }

// precedes reports whether c has returned before other began. Virtual time cannot tell: often none passes between two calls.
func (c *change) precedes(other *change) bool { return c.lastBegun < other.n }

// supersedes reports whether c is certain to have ended the effect of an earlier change. Only a fence stops the late copy
// of a change that was not acknowledged.
func (c *change) supersedes(earlier *change) bool {
	stopsIt := earlier.isAcknowledged() || !c.mayLackFence
	return c.isAcknowledged() && earlier.precedes(c) && stopsIt
}

// journals are the stored claims of all workers.
type journals struct {
	kvs   []client.KV
	known bool
}

// mayClaim reports false only if no worker had claimed the job.
func (j journals) mayClaim(id queue.ID) bool {
	record := strings.SplitN(string(id), "-", 3)[2] // after the shard and the lane
	return !j.known || slices.ContainsFunc(j.kvs, func(kv client.KV) bool { return bytes.Contains(kv.Value, []byte(record)) })
}

// attempt is one call of the handler.
type attempt struct {
	version
	id    queue.ID
	began time.Time
	ctx   context.Context

	ended       bool
	interrupted bool // its context has ended with ErrCancelled before it returned
}

// keyHistory is what has happened to one key.
type keyHistory struct {
	changes  []*change
	attempts []*attempt
}

// keyedLedger records the changes and the attempts, and checks the exclusion of invariant 21.
type keyedLedger struct {
	t *testing.T

	mu      sync.Mutex // protects the fields below, the histories and the attempts
	changes int
	keys    map[uniqueKey]*keyHistory
}

func newKeyedLedger(t *testing.T) *keyedLedger {
	return &keyedLedger{t: t, keys: make(map[uniqueKey]*keyHistory)}
}

func (l *keyedLedger) newChange(key uniqueKey) *change {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.keys[key] == nil {
		l.keys[key] = &keyHistory{}
	}
	l.changes++
	c := &change{n: l.changes}
	l.keys[key].changes = append(l.keys[key].changes, c)
	return c
}

// lastChange returns the n of the newest change.
func (l *keyedLedger) lastChange() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.changes
}

// begin records the call of a handler until end is called.
func (l *keyedLedger) begin(ctx context.Context, j *queue.Job[version]) (end func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	a := &attempt{version: j.Value, id: j.ID, began: time.Now(), ctx: ctx}
	h := l.keys[a.Key]
	for _, other := range h.attempts {
		bothLive := !other.ended && other.ctx.Err() == nil && ctx.Err() == nil
		if bothLive && other.id != a.id && a.Key.isGrouped() {
			l.t.Errorf("groups: %+v starts while %+v is running", a.version, other.version)
		}
	}
	h.attempts = append(h.attempts, a)
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		a.ended = true
		a.interrupted = errors.Is(context.Cause(ctx), queue.ErrCancelled)
	}
}
