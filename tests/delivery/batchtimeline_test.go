//go:build integration

package delivery

import (
	"context"
	"encoding/json"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// timeline watches the namespace, and checks invariants 12 to 14 at each revision that changes a batch's header.
type timeline struct {
	t *testing.T

	mu       sync.Mutex // protects the fields below while the watch runs
	revision client.Revision
	mirror   *mirror
	lives    map[string]*life // by the name of the plan
	current  map[string]*life // by ID
}

// life is what the store has shown of one batch.
type life struct {
	ends    []end
	holds   []string // the header that began each
	lapsed  int      // how many holds have lasted until their deadline
	heldAt  client.Revision
	awaited []queue.ID // the failed jobs at heldAt
}

// end is the time during which a batch had one ended header.
type end struct {
	header      storedHeader
	from, until client.Revision
}

func newTimeline(t *testing.T) *timeline {
	return &timeline{t: t, mirror: newMirror(t), lives: make(map[string]*life), current: make(map[string]*life)}
}

// start watches until stop is called, which may be repeated.
func (l *timeline) start(admin *client.Client) (stop func()) {
	ctx, cancel := context.WithCancel(l.t.Context())
	changes := admin.WatchBatches(ctx, "", client.Prefix())
	var watching sync.WaitGroup
	watching.Go(func() {
		for change, err := range changes {
			if err != nil {
				assert.Error(l.t, ctx.Err(), "the timeline has ended: %v", err)
				return
			}
			l.observe(change.Events)
		}
	})
	return func() {
		cancel()
		watching.Wait()
	}
}

func (l *timeline) reached() client.Revision {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.revision
}

// has reports whether the plan's batch was created.
func (l *timeline) has(p *plan) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lives[p.name] != nil
}

// hasFailed reports whether the ID has an ended batch with failed jobs.
func (l *timeline) hasFailed(id string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mirror.headerOf(id).header.Failed > 0
}

func (l *timeline) observe(events []client.Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(events) > 0 {
		l.revision = events[0].KV.ModRevision
		n := slices.IndexFunc(events, func(e client.Event) bool { return e.KV.ModRevision > l.revision })
		if n < 0 {
			n = len(events)
		}
		l.observeTransaction(events[:n])
		events = events[n:]
	}
}

func (l *timeline) observeTransaction(events []client.Event) {
	before := make(map[string]storedBatch)
	for _, e := range events {
		if strings.HasPrefix(e.KV.Key, setPrefix+layout.BatchOpen) || strings.HasPrefix(e.KV.Key, setPrefix+layout.BatchEnded) {
			id := path.Base(e.KV.Key)
			before[id] = l.mirror.batch(id)
		}
	}
	l.mirror.apply(events)
	for id := range before {
		l.changed(id, before[id], l.mirror.batch(id))
	}
}

func (l *timeline) changed(id string, before, after storedBatch) {
	switch [2]phase{before.phase, after.phase} {
	case [2]phase{phaseMissing, phaseOpen}:
		l.created(id, after)
	case [2]phase{phaseOpen, phaseOpen}:
		l.edited(id, before, after)
	case [2]phase{phaseOpen, phaseEnded}:
		l.ended(id, before, after)
	case [2]phase{phaseEnded, phaseOpen}:
		l.reopened(id, before, after)
	case [2]phase{phaseEnded, phaseEnded}:
		l.retryForbidden(id, before, after)
	case [2]phase{phaseEnded, phaseMissing}:
		l.deleted(id, before, after)
	default:
		l.t.Errorf("atomicity: %s was %s, and is %s at revision %d", id, before.phase, after.phase, l.revision)
	}
}

func (l *timeline) created(id string, after storedBatch) {
	var wrapped struct{ Data string }
	assert.NoError(l.t, json.Unmarshal([]byte(after.data), &wrapped), "keys: the data of %s", id)
	name := planNameIn(wrapped.Data)
	assert.Nil(l.t, l.lives[name], "atomicity: %s was created twice", name)
	assert.Zero(l.t, after.jobs, "atomicity: %s has the jobs of an earlier batch", name)
	l.lives[name] = &life{}
	l.current[id] = l.lives[name]
}

func (l *timeline) edited(id string, before, after storedBatch) {
	was, is := before.header, after.header
	assert.Equal(l.t, was.Token, is.Token, "atomicity: the token of %s", id)
	assert.False(l.t, was.Canceled && !is.Canceled, "atomicity: %s is no longer canceled", id)
	life := l.current[id]
	switch {
	case is.Held && !is.SealBy.Equal(was.SealBy):
		l.held(id, after)
	case is.Held || !was.Held:
	case !time.Now().Before(was.SealBy):
		life.lapsed++
	default:
		for _, job := range life.awaited {
			buried, isDead := l.mirror.letters[job]
			assert.False(l.t, isDead && buried < life.heldAt, "hold: that of %s was released before job %s was redriven", id, job)
		}
	}
}

func (l *timeline) held(id string, after storedBatch) {
	assert.True(l.t, after.header.Held && !after.header.Sealed, "hold: %s is stored as %s", id, after.header.raw)
	life := l.current[id]
	life.holds = append(life.holds, after.header.raw)
	life.heldAt = l.revision
	life.awaited = after.failedJobs
}

func (l *timeline) ended(id string, before, after storedBatch) {
	h := after.header
	assert.False(l.t, before.header.Held, "hold: %s has ended in one", id)
	assert.Equal(l.t, jobKeys{succeeded: h.Succeeded, failed: h.Failed}, before.jobs, "keys: the counts of %s", id)
	assert.Equal(l.t, 1, after.expiries, "keys: the expiries of %s", id)
	if h.Retryable {
		assert.Equal(l.t, before.jobs, after.jobs, "keys: the jobs of the retryable %s", id)
		assert.NotEmpty(l.t, after.data, "keys: the data of the retryable %s", id)
	} else {
		assert.Equal(l.t, jobKeys{failed: h.Failed}, after.jobs, "keys: the jobs of %s", id)
		assert.Empty(l.t, after.data, "keys: the data of %s", id)
	}
	life := l.current[id]
	life.ends = append(life.ends, end{header: h, from: l.revision})
}

func (l *timeline) reopened(id string, before, after storedBatch) {
	assert.True(l.t, before.header.Retryable, "keys: %s was opened again from %s", id, before.header.raw)
	assert.Equal(l.t, before.header.Token, after.header.Token, "atomicity: the token of %s", id)
	assert.Equal(l.t, before.jobs, after.jobs, "keys: the jobs of the reopened %s", id)
	assert.Zero(l.t, after.expiries, "keys: the expiries of the reopened %s", id)
	l.closeEnd(id)
	l.held(id, after)
}

func (l *timeline) retryForbidden(id string, before, after storedBatch) {
	assert.True(l.t, before.header.Retryable && !after.header.Retryable, "keys: the ended %s was rewritten as %s", id, after.header.raw)
	assert.Equal(l.t, before.header.FollowUp, after.header.FollowUp, "atomicity: the follow-up of %s", id)
	assert.Equal(l.t, before.jobs, after.jobs, "keys: the jobs of %s when its deletion begins", id)
}

// deleted allows no dead letter and no result.
func (l *timeline) deleted(id string, before, after storedBatch) {
	assert.Equal(l.t, storedBatch{phase: phaseMissing}, after, "atomicity: what is left of %s", id)
	l.closeEnd(id)
	for _, job := range before.failedJobs {
		assert.NotContains(l.t, l.mirror.letters, job, "atomicity: %s has left a dead letter", id)
		assert.NotContains(l.t, l.mirror.results, job, "atomicity: %s has left a result", id)
	}
}

// closeEnd notes that the ended header is gone.
func (l *timeline) closeEnd(id string) {
	ends := l.current[id].ends
	ends[len(ends)-1].until = l.revision
}
