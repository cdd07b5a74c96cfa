package admission

import (
	"context"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/latchkey-go/latchkey/server/internal/fairshare"
)

// Watchers is the charge for the watchers of one stream. The stream's handler owns it.
type Watchers struct {
	stream *Stream // nil if nothing is charged
	memory fairshare.Hold
	count  fairshare.Hold
}

// NewWatchers returns an empty charge. s may be nil.
func NewWatchers(s *Stream) Watchers { return Watchers{stream: s} }

// Add charges for another watcher, and reports whether it fits. It returns no error, because clients compare etcd's text.
// Shrink must follow if the watcher is not created.
func (w *Watchers) Add(bytes int64) bool {
	if w.stream == nil {
		return true
	}
	a := w.stream.current() // after a login, the earlier watchers move to the user
	memory := a.Hold(fairshare.Streams)
	memory.Absorb(&w.memory)
	w.memory = memory
	count := a.Hold(fairshare.Watches)
	count.Absorb(&w.count)
	w.count = count
	if !w.memory.Grow(bytes) {
		_ = a.Refuse(fairshare.Streams, bytes, errStreamsFull)
		return false
	}
	if !w.count.Grow(1) {
		_ = a.Refuse(fairshare.Watches, 1, errWatchesFull)
		return false
	}
	return true
}

// NoteStreamLimit counts and logs that the watcher of the last Add was refused at the limit for one stream.
func (w *Watchers) NoteStreamLimit() {
	if w.stream != nil {
		_ = w.count.Account().Refuse(fairshare.Watches, 1, errStreamWatchesFull)
	}
}

// Shrink lowers the charge to the watchers that exist.
func (w *Watchers) Shrink(count int, bytes int64) {
	if w.memory.Amount() > bytes {
		w.memory.Resize(bytes)
		w.count.Resize(int64(count))
	}
}

// Release returns everything.
func (w *Watchers) Release() {
	w.memory.Release()
	w.count.Release()
}

// AdmitWaiter charges the watches of a call that waits for a lock or an election, until release is called. From now on
// the call's memory is charged to Streams.
func (b *Budget) AdmitWaiter(ctx context.Context, watches int) (release func(), err error) {
	c := b.paying(ctx)
	if err := c.moveToStreams(); err != nil {
		return nil, err
	}
	a := c.current()
	count := a.Hold(fairshare.Watches)
	if !count.Grow(int64(watches)) {
		return nil, a.Refuse(fairshare.Watches, int64(watches), rpctypes.ErrGRPCRequestTooManyRequests)
	}
	return count.Release, nil
}
