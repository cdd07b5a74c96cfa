// Package shared has the state that belongs to a client and a name: writers, leases, limits, rates and crash records.
// What Open returns has only a [Ref] to it, so a program can open a queue or a topic in every request.
//
// Invariants:
//
//  1. Refs with the same client, namespace, type and key hold the same value at any one time.
//  2. A value is freed when it has not been held for its idle time and is not needed, and at most two sweeps later.
//     The next Hold makes a new one.
//  3. A client has one goroutine for this while it has values, and none otherwise.
package shared

import (
	"context"
	"reflect"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
)

// sweepPause is the time between two searches for idle values, and so the least time for which one is kept.
const sweepPause = time.Minute

// Config describes a value. The first Hold decides for as long as the value exists.
type Config[T any] struct {
	// New makes the value. It must not block. Default: the zero value.
	New func() *T
	// Idle is how long the value stays useful after its last release.
	Idle time.Duration
	// Needed, if set, keeps an idle value for as long as it returns true. It must not block.
	Needed func(*T) bool
	// Brief drops the value at its last release, for keys that can be many. Idle, Needed and Free then do not apply.
	Brief bool
	// Free, if set, removes what the value has left in the store. Its context ends with the client.
	Free func(context.Context, *T)
}

// Ref refers to a value of a client, which exists only while it is in use. It is immutable.
type Ref[T any] struct {
	client *client.Client
	table  *table
	id     id
	conf   Config[T]
}

// id identifies a value within a client.
type id struct {
	namespace string
	kind      reflect.Type
	key       any // comparable
}

// table has the values of one client.
type table struct {
	mu       sync.Mutex // protects what follows, and the entries
	entries  map[id]*entry
	sweeping bool
}

type entry struct {
	value   any // a *T
	free    func(context.Context)
	needed  func() bool
	idle    time.Duration
	release func()

	holders   int
	idleSince time.Time // when a sweep first found it without holders; zero if it was held since
}

// NewRef returns a reference to the value of type T that a key has in the namespace of c.
func NewRef[T any, K comparable](c *client.Client, key K, conf Config[T]) Ref[T] {
	return Ref[T]{
		client: c, table: client.Local[table](c), conf: conf,
		id: id{namespace: c.Prefix(), kind: reflect.TypeFor[T](), key: key},
	}
}

// Hold returns the value, which is not freed before release is called, once.
func (r Ref[T]) Hold() (value *T, release func()) {
	t := r.table
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.entries[r.id]
	if e == nil {
		e = r.newEntry()
		t.add(r.client, r.id, e)
	}
	e.holders++
	e.idleSince = time.Time{}
	return e.value.(*T), e.release
}

func (r Ref[T]) newEntry() *entry {
	value := new(T)
	if r.conf.New != nil {
		value = r.conf.New()
	}
	t, e := r.table, &entry{value: value, idle: r.conf.Idle}
	e.release = func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		e.holders--
		if e.holders == 0 && r.conf.Brief {
			delete(t.entries, r.id)
		}
	}
	if needed := r.conf.Needed; needed != nil {
		e.needed = func() bool { return needed(value) }
	}
	if free := r.conf.Free; free != nil {
		e.free = func(ctx context.Context) { free(ctx, value) }
	}
	return e
}

// add stores an entry, and starts the sweeps unless the client is closed. t.mu is held.
func (t *table) add(c *client.Client, key id, e *entry) {
	if t.entries == nil {
		t.entries = make(map[id]*entry)
	}
	t.entries[key] = e
	if !t.sweeping {
		t.sweeping = c.Go(t.sweep) == nil
	}
}

// sweep frees idle values until none is left or the client is closed.
func (t *table) sweep(ctx context.Context) {
	for more := true; more && backoff.Sleep(ctx, sweepPause); {
		var idle []*entry
		idle, more = t.takeIdle()
		for _, e := range idle {
			if e.free != nil {
				e.free(ctx)
			}
		}
	}
}

// takeIdle removes the entries that have been idle for long enough, and reports whether others are left.
func (t *table) takeIdle() (idle []*entry, more bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	for key, e := range t.entries {
		switch {
		case e.holders > 0, e.needed != nil && e.needed():
		case e.idleSince.IsZero():
			e.idleSince = now
		case now.Sub(e.idleSince) >= e.idle:
			delete(t.entries, key)
			idle = append(idle, e)
		}
	}
	t.sweeping = len(t.entries) > 0
	if !t.sweeping {
		t.entries = nil // a map does not shrink
	}
	return idle, t.sweeping
}

// logKey is the key of a message that was logged.
type logKey string

// logPause is how long a message must not come up before it is logged again.
const logPause = 24 * time.Hour

// First reports whether the client has not met the text within the last day, so that a message is logged once.
func First(c *client.Client, text string) bool {
	once, release := NewRef(c, logKey(text), Config[sync.Once]{Idle: logPause}).Hold()
	defer release()
	first := false
	once.Do(func() { first = true })
	return first
}
