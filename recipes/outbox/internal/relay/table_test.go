package relay_test

import (
	"cmp"
	"context"
	"crypto/rand"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/recipes/outbox/internal/table"
)

// memoryTable is a relay.Table in memory. Like a statement, each call is atomic.
type memoryTable struct {
	place    string
	removed  wakeup.Signal // notified when a row stops waiting
	keepRows atomic.Bool   // Delete succeeds without an effect, as under a trigger or a policy

	mu      sync.Mutex
	home    string
	waiting []table.Row
	refused map[string]string // reasons by id
}

func newMemoryTable() *memoryTable {
	return &memoryTable{place: rand.Text(), removed: wakeup.New(), refused: make(map[string]string)}
}

// insert commits a row, and returns its id.
func (m *memoryTable) insert(data []byte) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	row := table.Row{ID: rand.Text(), Data: data}
	m.waiting = append(m.waiting, row)
	return row.ID
}

func (m *memoryTable) waitingRows() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.waiting)
}

func (m *memoryTable) refusal(id string) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.refused[id]
}

// awaitDrained waits until no row waits.
func (m *memoryTable) awaitDrained(ctx context.Context) error {
	for m.waitingRows() > 0 {
		if !m.removed.Wait(ctx) {
			return ctx.Err()
		}
	}
	return nil
}

func (m *memoryTable) Poll(context.Context) (table.Origin, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.waiting) == 0 {
		return table.Origin{}, nil
	}
	return table.Origin{Source: "database", Place: m.place, Home: m.home}, nil
}

func (m *memoryTable) Homes(context.Context) ([]string, error) { return nil, nil }

func (m *memoryTable) CreateHome(_ context.Context, home string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.home = cmp.Or(m.home, home)
	return nil
}

func (m *memoryTable) Remedies() table.Remedies { return table.Remedies{} }

func (m *memoryTable) Oldest(_ context.Context, _ string, rowsMax, bytesMax int) ([]table.Row, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var rows []table.Row
	total := 0
	for i, row := range m.waiting {
		total += len(row.Data)
		if i == rowsMax || i > 0 && total > bytesMax {
			break
		}
		rows = append(rows, row)
	}
	return rows, nil
}

func (m *memoryTable) Delete(_ context.Context, ids []string) error {
	if m.keepRows.Load() {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, id := range ids {
		m.remove(id)
		delete(m.refused, id)
	}
	return nil
}

func (m *memoryTable) Refuse(_ context.Context, id, reason string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.remove(id) {
		m.refused[id] = reason
	}
	return nil
}

// remove reports whether the row was waiting. The caller holds mu.
func (m *memoryTable) remove(id string) bool {
	before := len(m.waiting)
	m.waiting = slices.DeleteFunc(m.waiting, func(row table.Row) bool { return row.ID == id })
	m.removed.Notify()
	return len(m.waiting) < before
}
