package admission

import (
	"sync"

	"github.com/latchkey-go/latchkey/server/internal/fairshare"
)

// unsavedBytesMin is the size of the smallest write that is counted until it is in the checkpoint. Smaller ones do not
// outrun the checkpointer.
const unsavedBytesMin = 1 << 10

// unsaved holds the memory of applied writes until the checkpoint has them. Their entries and events stay in memory that long,
// and writing the checkpoint copies them again.
type unsaved struct {
	mu     sync.Mutex // protects the fields below
	saved  uint64     // the checkpoint's index
	writes []unsavedWrite
}

type unsavedWrite struct {
	index uint64 // not below that of its entry
	held  fairshare.Hold
}

// keepUntilSaved takes the memory of an applied write of that many bytes out of its call's hold.
func (b *Budget) keepUntilSaved(from *fairshare.Hold, bytes int64) {
	if bytes < unsavedBytesMin {
		return
	}
	u := &b.unsaved
	u.mu.Lock()
	defer u.mu.Unlock()
	if index := b.cfg.Applied(); index > u.saved {
		u.writes = append(u.writes, unsavedWrite{index, from.Split(requestWeight * bytes)})
	}
}

// Checkpointed returns the memory of the writes up to index.
func (b *Budget) Checkpointed(index uint64) {
	u := &b.unsaved
	u.mu.Lock()
	n := 0
	for n < len(u.writes) && u.writes[n].index <= index {
		n++
	}
	saved := u.writes[:n]
	u.saved = index
	u.writes = u.writes[n:]
	u.mu.Unlock()
	for i := range saved {
		saved[i].held.Release()
	}
}
