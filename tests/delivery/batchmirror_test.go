//go:build integration

package delivery

import (
	"encoding/json"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// mirror is a copy of the set's keys, in the format of docs/internals/keys.md. It is for one goroutine.
type mirror struct {
	t    *testing.T
	keys map[string][]byte // without setPrefix
	// letters and results have the revisions at which those of the tasks were written.
	letters, results map[queue.ID]client.Revision
}

// phase says which headers a batch has.
type phase string

const (
	phaseMissing phase = "missing"
	phaseOpen    phase = "open"
	phaseEnded   phase = "ended"
	phaseBoth    phase = "open and ended"
)

// storedBatch is the keys of one ID.
type storedBatch struct {
	phase      phase
	header     storedHeader
	data       string
	jobs       jobKeys
	failedJobs []queue.ID
	expiries   int
}

type jobKeys struct{ pending, succeeded, failed int }

type storedHeader struct {
	Token                             string
	SealBy                            time.Time
	Sealed, Canceled, Retryable, Held bool
	Succeeded, Failed                 int
	FollowUp                          queue.ID

	raw string
}

func newMirror(t *testing.T) *mirror {
	return &mirror{
		t: t, keys: make(map[string][]byte), letters: make(map[queue.ID]client.Revision), results: make(map[queue.ID]client.Revision),
	}
}

func (m *mirror) apply(events []client.Event) {
	for _, e := range events {
		if key, ok := strings.CutPrefix(e.KV.Key, setPrefix); ok {
			applyTo(m.keys, e, key, e.KV.Value)
		}
		job := queue.ID(path.Base(e.KV.Key))
		for _, name := range taskQueues {
			switch {
			case strings.HasPrefix(e.KV.Key, layout.QueuePrefix(name)+layout.QueueDead):
				applyTo(m.letters, e, job, e.KV.ModRevision)
			case strings.HasPrefix(e.KV.Key, layout.QueuePrefix(name)+layout.QueueResults):
				applyTo(m.results, e, job, e.KV.ModRevision)
			}
		}
	}
}

func applyTo[K comparable, V any](values map[K]V, e client.Event, key K, value V) {
	if e.Type == client.EventPut {
		values[key] = value
	} else {
		delete(values, key)
	}
}

func (m *mirror) batch(id string) storedBatch {
	b := m.headerOf(id)
	jobs := layout.BatchJobs + id + "/"
	b.data = string(m.keys[jobs+layout.BatchData])
	for key, value := range m.keys {
		switch {
		case strings.HasPrefix(key, jobs+layout.BatchPending):
			b.jobs.pending++
		case strings.HasPrefix(key, jobs+layout.BatchSucceeded):
			b.jobs.succeeded++
		case strings.HasPrefix(key, jobs+layout.BatchFailed):
			var job layout.BatchJobValue
			assert.NoError(m.t, json.Unmarshal(value, &job))
			b.jobs.failed++
			b.failedJobs = append(b.failedJobs, queue.ID(job.ID))
		case strings.HasPrefix(key, layout.BatchExpiries) && path.Base(key) == id:
			b.expiries++
		}
	}
	return b
}

// headerOf returns a batch that has only its phase and its header.
func (m *mirror) headerOf(id string) storedBatch {
	openHeader, isOpen := m.keys[layout.BatchOpen+id]
	endedHeader, hasEnded := m.keys[layout.BatchEnded+id]
	switch {
	case isOpen && hasEnded:
		return storedBatch{phase: phaseBoth}
	case isOpen:
		return storedBatch{phase: phaseOpen, header: m.decode(openHeader)}
	case hasEnded:
		return storedBatch{phase: phaseEnded, header: m.decode(endedHeader)}
	}
	return storedBatch{phase: phaseMissing}
}

func (m *mirror) decode(value []byte) storedHeader {
	h := storedHeader{raw: string(value)}
	assert.NoError(m.t, json.Unmarshal(value, &h))
	return h
}
