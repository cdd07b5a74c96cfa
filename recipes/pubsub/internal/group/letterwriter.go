package group

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/internal/space"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

const (
	// letterKeyBytes estimates what the store charges for a dead letter besides its value.
	letterKeyBytes = 330
	// runLetters is how many letters a success allows, and runInterval the time between the later ones.
	runLetters  = 8
	runInterval = time.Minute
)

// letterWriter buries the messages of a partition, if the store has room for their dead letters. It is immutable, and
// runs on the goroutine that serves the message.
type letterWriter struct {
	topic   *store.Topic
	keys    store.GroupKeys
	policy  attempt.Policy
	log     *slog.Logger
	subject report.Subject

	// Shared with the other partitions.
	space      *space.Guard
	failureRun *failureRun
	unwritten  *atomic.Int64 // see space.Record.Unwritten

	life    *lifetime
	tracker *tracker
	cursor  *cursorWriter
	message func(context.Context, *delivery) *store.Message // see loader.message
}

// admit returns a verdict of Dead as it is if the dead letter has room, and otherwise as a failed attempt. It adds
// the size of a letter that it admits to the member's unwritten bytes, and returns that size for release.
func (w *letterWriter) admit(d *delivery, v attempt.Verdict) (_ attempt.Verdict, size int64) {
	m := w.message(w.cursor.writing, d)
	if m == nil {
		return v, 0
	}
	value, _ := json.Marshal(newLetter(m, d.failures, v.Err)) // no field can fail to encode
	letter := space.Record{Kind: space.Blocking, Size: int64(len(value)) + letterKeyBytes, Prefixes: []string{w.keys.DeadLetters}}
	if v.Discarded || w.urgent(d) {
		letter.Kind = space.Urgent
	}
	letter.Unwritten = w.unwritten.Add(letter.Size) - letter.Size
	if err := w.space.AdmitRecord(w.cursor.writing, letter); err != nil {
		w.unwritten.Add(-letter.Size)
		attempt.ReportNoRoomForLetter(w.subject, err)
		return w.policy.Unburied(v, d.failures), 0
	}
	return v, letter.Size
}

// release takes an admitted letter out of the unwritten bytes, whether it was written or not.
func (w *letterWriter) release(size int64) { w.unwritten.Add(-size) }

// noteSuccess records that the handler has succeeded for a message, which makes letters urgent.
func (w *letterWriter) noteSuccess(d *delivery) {
	w.failureRun.end()
	w.tracker.noteSuccess(d)
}

// urgent reports whether a message's dead letter gets the higher limit, because it holds up messages that succeed.
// While all fail, burying them would only take the space that their recovery and other applications need.
func (w *letterWriter) urgent(d *delivery) bool {
	return w.tracker.passedBySuccess(d) || w.failureRun.take()
}

// bury stores a message as a dead letter and as handled, in one transaction. An error fails the consumer.
func (w *letterWriter) bury(d *delivery, cause error) {
	if err := w.cursor.lock(w.cursor.writing); err != nil {
		w.life.fail(err)
		return
	}
	defer w.cursor.unlock() // after doneByBurial, so that the next snapshot has the message as handled too
	m := w.message(w.cursor.writing, d)
	if m == nil {
		return
	}
	l := newLetter(m, d.failures+d.crashes.Count, cause)
	next := w.tracker.snapshotBuried(d)
	if err := w.storeLetter(l, m, next.Encode()); err != nil {
		w.life.fail(err)
		return
	}
	w.log.Warn("message became a dead letter", "offset", l.Offset, "attempts", l.Attempts, "error", report.Text(cause))
	w.tracker.doneByBurial(d, next.Buried)
}

// storeLetter writes the dead letter of a message together with a cursor. Stored messages in two partitions can
// have the same offset. The letter that comes second then has its record's tag in its key.
func (w *letterWriter) storeLetter(l Letter, m *store.Message, cursor []byte) error {
	value, _ := json.Marshal(l) // no field can fail to encode
	key := w.keys.DeadLetter(l.Offset)
	refusal := w.cursor.putIf([]client.Compare{client.Missing(key)}, cursor, client.OpPut(key, value))
	if !errors.Is(refusal, store.ErrMoved) {
		return refusal
	}
	var found []client.KV
	err := w.topic.Persist(w.cursor.writing, func() error {
		res, err := w.topic.Commit(w.cursor.writing, client.OpGet(key))
		if err == nil {
			found = res.Results[0].Get.KVs
		}
		return err
	})
	if err != nil {
		return err
	}
	return w.cursor.putIf(nil, cursor, client.OpPut(letterKey(key, found, m), value))
}

// letterKey returns the key of a message's dead letter. found is what is stored at the key of its offset.
func letterKey(key string, found []client.KV, m *store.Message) string {
	if len(found) > 0 && !isLetterOf(found[0], m) {
		return fmt.Sprintf("%s-%08x", key, m.Record.Tag)
	}
	return key
}

// isLetterOf reports whether a dead letter is an earlier one of the same message, which a group has read again.
func isLetterOf(kv client.KV, m *store.Message) bool {
	l, other := ParseLetter(kv.Value)
	samePartition := l.Partition == m.Partition || l.Partition == 0 // a stored letter may have none
	return samePartition && other.Key == m.Key && bytes.Equal(other.Payload, m.Payload)
}

// failureRun limits the urgent letters of messages that no success has passed, as none can within a key or with
// batches.
type failureRun struct {
	mu    sync.Mutex // protects the fields below
	left  int
	taken time.Time
}

// end is called after a success.
func (r *failureRun) end() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.left = runLetters
}

// take reports whether another letter is allowed.
func (r *failureRun) take() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.left == 0 && time.Since(r.taken) < runInterval {
		return false
	}
	r.left = max(0, r.left-1)
	r.taken = time.Now()
	return true
}
