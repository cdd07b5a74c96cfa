// Package backlog reports the rows that wait in an outbox to the hooks and the log. It is independent of the relay, so it
// also reports a relay that hangs or that no process runs.
package backlog

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/outbox/internal/table"
)

const (
	// The pause after a measurement is pauseFactor times its duration, from pauseMin to pauseMax.
	pauseFactor = 50
	pauseMin    = 5 * time.Second
	pauseMax    = time.Minute

	measureTimeout = 30 * time.Second
	// commitExpected is how long after an insert the monitor waits for the row to appear.
	commitExpected = 5 * time.Minute
)

// lastSeries is the highest hooks.Backlog.Series of the process.
var lastSeries atomic.Uint64

// Config configures a Monitor.
type Config struct {
	Subject report.Subject
	Measure func(context.Context) (table.Stats, error)
	// Go is like client.Client.Go.
	Go func(func(context.Context)) error
}

// Monitor measures one outbox while the process relays it, and from an insert until no rows wait. It has a goroutine only
// during that time, and is safe for concurrent use.
type Monitor struct {
	conf Config

	mu        sync.Mutex // protects what follows
	running   bool
	relays    int
	lastAdded time.Time // zero if no row was added since the goroutine started
}

// New returns a Monitor that does not measure yet.
func New(conf Config) *Monitor { return &Monitor{conf: conf} }

// RowAdded records an insert.
func (m *Monitor) RowAdded() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lastAdded = time.Now()
	m.start()
}

// RelayStarted records that a relay runs until stopped is called.
func (m *Monitor) RelayStarted() (stopped func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.relays++
	m.start()
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.relays--
	}
}

// start starts the goroutine, unless it runs or the client is closed. m.mu is held.
func (m *Monitor) start() {
	if m.running {
		return
	}
	measured := sync.OnceFunc(m.conf.Subject.Client.Cleanup()) // so that a short program warns before it exits
	err := m.conf.Go(func(ctx context.Context) { m.run(ctx, measured) })
	if err != nil {
		measured()
		return
	}
	m.running = true
}

// stopIfUnneeded reports whether the goroutine must return.
func (m *Monitor) stopIfUnneeded(rowsWait bool) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	writes := !m.lastAdded.IsZero() && (rowsWait || time.Since(m.lastAdded) < commitExpected)
	if m.relays > 0 || writes {
		return false
	}
	m.running = false
	m.lastAdded = time.Time{}
	return true
}

func (m *Monitor) hasRelay() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.relays > 0
}

// run calls measured after each measurement, and when it returns.
func (m *Monitor) run(ctx context.Context, measured func()) {
	defer measured()
	series := lastSeries.Add(1)
	defer m.callHook(hooks.Backlog{Series: series, Ended: true})
	log := newStatsLog(m.conf.Subject.Log)
	var last table.Stats
	for !m.stopIfUnneeded(last.Waiting > 0) {
		began := time.Now()
		stats, err := m.measure(ctx)
		switch {
		case err == nil:
			last = stats
			m.callHook(hooks.Backlog{Series: series, Waiting: stats.Waiting, Refused: stats.Refused, OldestAge: stats.OldestAge})
			log.record(stats, m.hasRelay())
		case errors.Is(err, table.ErrClosed):
			last = table.Stats{}
		case ctx.Err() == nil:
			log.recordFailure()
			m.conf.Subject.Warn("outbox cannot count its rows", err)
		}
		measured()
		pause := min(max(pauseFactor*time.Since(began), pauseMin), pauseMax)
		if !backoff.Sleep(ctx, pause) {
			return
		}
	}
}

func (m *Monitor) measure(ctx context.Context) (table.Stats, error) {
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	return m.conf.Measure(ctx)
}

func (m *Monitor) callHook(b hooks.Backlog) {
	if hook := m.conf.Subject.Client.Hooks().Backlog; hook != nil {
		b.Name = m.conf.Subject.Name
		hook(b)
	}
}
