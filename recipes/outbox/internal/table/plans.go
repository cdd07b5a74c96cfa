package table

import (
	"fmt"
	"sync"
	"sync/atomic"
)

const (
	// smallBytes is the size below which any plan is fast enough.
	smallBytes = 1 << 20
	// sizeFactor is the ratio between size classes.
	sizeFactor = 4
	// generationsMax bounds the texts in a driver's cache. Texts can be used again after the table has shrunk once more,
	// because PostgreSQL then discards the table's plans.
	generationsMax = 4
)

// generation counts how often a table has shrunk. It belongs to the process, because the outboxes of a pool share its plans.
var generation atomic.Uint64

// plans keeps a plan that was made for a small table from being used on a large one.
//
// pgx prepares each text once on a connection, and PostgreSQL keeps the plan of a prepared statement however the table
// grows, until it is analyzed or vacuumed. An outbox is usually almost empty, and the best plan then reads the whole table.
// So a statement has a label: a comment with the table's size class, which makes it another text with a plan of its own.
//
// A poll notices that the table has shrunk only after statements with the old label were planned for the new size. So the
// label also has a generation, which then changes.
type plans struct {
	mu         sync.Mutex // protects what follows
	class      int
	generation uint64 // at the last poll
}

// label returns the text of a statement for the size that was last observed.
func (p *plans) label(statement string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.class == 0 {
		return statement
	}
	return fmt.Sprintf("%s /* size class %d, generation %d */", statement, p.class, p.generation%generationsMax)
}

// observe records the size that a poll has found.
func (p *plans) observe(tableBytes int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	class := sizeClass(tableBytes)
	if class < p.class {
		generation.CompareAndSwap(p.generation, p.generation+1) // unless another outbox has noticed it first
	}
	p.class = class
	p.generation = generation.Load()
}

func sizeClass(bytes int64) (class int) {
	for ; bytes >= smallBytes; bytes /= sizeFactor {
		class++
	}
	return class
}
