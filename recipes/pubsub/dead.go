package pubsub

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

const (
	// deadPage is how many dead letters are read at once.
	deadPage = 64
	// deadErrorBytesMax bounds what is kept of an error's text.
	deadErrorBytesMax = 4 << 10
	// deadTextBytesMax limits the key and headers that are stored as JSON text, which
	// may take six times their size.
	deadTextBytesMax = 4 << 10
)

// DeadLetter is a message that a group no longer retries.
type DeadLetter[T any] struct {
	// Msg is the original message. Its Attempt is the number of attempts made.
	Msg *Msg[T]
	// Error is the last attempt's error, and At its time.
	Error string
	At    time.Time
	// Err is set when the value is not a T.
	Err error

	key     string
	created client.Revision
}

// letter is a dead letter in the store.
type letter struct {
	Offset   Offset `json:"offset"`
	Key      string `json:"key,omitempty"`
	Header   Header `json:"header,omitempty"`
	Payload  []byte `json:"payload"`
	Time     int64  `json:"time"`
	Attempts int    `json:"attempts"`
	Error    string `json:"error"`
	At       int64  `json:"at"`
	// Raw is a record with the exact key and headers, if JSON text cannot hold them.
	Raw []byte `json:"raw,omitempty"`
}

// newLetter returns the dead letter of a message.
func newLetter(m *message, attempts int, cause error) letter {
	text := cause.Error()
	l := letter{
		Offset: m.offset, Key: m.key, Header: m.header, Payload: m.payload, Time: m.time,
		Attempts: attempts, Error: text[:min(len(text), deadErrorBytesMax)], At: time.Now().UnixMilli(),
	}
	exact := utf8.ValidString(m.key)
	for name, value := range m.header {
		exact = exact && utf8.ValidString(name) && utf8.ValidString(value)
	}
	d := &draft{key: m.key, header: m.header}
	if d.bytes() > deadTextBytesMax {
		l.Key, l.Header, exact = "", nil, false
	}
	if !exact {
		l.Raw = encodeRecord([]*draft{d}, 0)
	}
	return l
}

func parseLetter(value []byte) (letter, error) {
	var l letter
	if err := json.Unmarshal(value, &l); err != nil || l.Raw == nil {
		return l, err
	}
	exact, err := readRecord(sequence.Entry{Value: l.Raw})
	if err == nil {
		l.Key, l.Header = exact[0].key, exact[0].header
	}
	return l, err
}

// bury makes a dead letter of a message and moves the cursor past it, in one step.
func (w *worker) bury(d *delivery, cause error) {
	o := d.message.offset
	value, err := json.Marshal(newLetter(d.message, d.failures+d.crashes, cause))
	if err == nil {
		err = w.lock(w.writes)
	}
	if err == nil {
		defer w.unlock() // after done, so that the next cursor has the message as handled too
		err = w.slot.put(w.writes, w.snapshot(d).encode(), client.OpPut(w.member.group.keys.dead(o), value))
	}
	if err != nil {
		w.cancel(err)
		w.stop()
		return
	}
	w.member.conf.buried.Store(true)
	d.done()
}

// deadLimits is what KeepDead says.
type deadLimits struct {
	age     time.Duration
	letters int64
}

// limitDead trims the dead letters until stop is called: soon after buried was set,
// and otherwise as often as a topic with their maximum age is trimmed.
func (g *group) limitDead(ctx context.Context, limits deadLimits, buried *atomic.Bool) (stop func()) {
	if limits.age <= 0 && limits.letters <= 0 {
		return func() {}
	}
	var last time.Time
	return every(ctx, 0, func(ctx context.Context) time.Duration {
		if buried.Swap(false) || time.Since(last) >= (Retention{Age: limits.age}).pause() {
			last = time.Now()
			if err := g.trimDead(ctx, limits); err != nil && ctx.Err() == nil {
				g.topic.trouble("trim dead letters", err)
			}
		}
		return trimPauseMin
	})
}

// trimDead deletes the dead letters of the oldest messages while they exceed a limit.
func (g *group) trimDead(ctx context.Context, limits deadLimits) error {
	c, prefix := g.topic.client, g.keys.deads()
	page := int64(1) // most of the time nothing is to be deleted
	for from := prefix; ; page = min(2*page, deadPage) {
		res, err := c.Get(ctx, from, client.Range(prefix+"~"), client.Limit(page))
		if err != nil {
			return err
		}
		var ops []client.Op
		more := res.More
		for i, kv := range res.KVs {
			from = kv.Key + "\x00"
			l, _ := parseLetter(kv.Value) // one that cannot be read counts as old
			age := time.Since(time.UnixMilli(l.At))
			if limits.letters > 0 && res.Count-int64(i) > limits.letters || limits.age > 0 && age >= limits.age {
				ops = append(ops, client.OpDelete(kv.Key))
			} else if age > -skewMin { // a date in the future must not keep the letters after it
				more = false
				break
			}
		}
		if len(ops) > 0 {
			_, err = c.Txn().Then(ops...).Commit(ctx)
		}
		if err != nil || !more {
			return err
		}
	}
}

// Dead yields the dead letters of the group, the oldest message first.
func (g *Group[T]) Dead(ctx context.Context) iter.Seq2[*DeadLetter[T], error] {
	return func(yield func(*DeadLetter[T], error) bool) {
		prefix := g.keys.deads()
		err := g.err
		for from := prefix; err == nil; {
			var res *client.GetResult
			res, err = g.topic.client.Get(ctx, from, client.Range(prefix+"~"), client.Limit(deadPage))
			if err != nil {
				break
			}
			for _, kv := range res.KVs {
				from = kv.Key + "\x00"
				if !yield(g.letter(kv), nil) {
					return
				}
			}
			if !res.More {
				return
			}
		}
		yield(nil, fmt.Errorf("dead letters of group %q of topic %q: %w", g.name, g.topic.name, err))
	}
}

func (g *Group[T]) letter(kv client.KV) *DeadLetter[T] {
	out := &DeadLetter[T]{key: kv.Key, created: kv.CreateRevision}
	m := &message{}
	l, err := parseLetter(kv.Value)
	if m.damaged = err; err == nil {
		m.offset, m.key, m.header, m.time, m.payload = l.Offset, l.Key, l.Header, l.Time, l.Payload
	}
	out.Msg, out.Err = g.topic.msg(m)
	out.Msg.Attempt, out.Error, out.At = l.Attempts, l.Error, time.UnixMilli(l.At)
	return out
}

// errGone: somebody else has redriven or purged the dead letter.
var errGone = errors.New("dead letter is gone")

// Redrive atomically publishes a dead letter again, for this group only, and deletes it. It is not an error if the dead
// letter is already gone.
func (g *Group[T]) Redrive(ctx context.Context, l *DeadLetter[T]) error {
	t := g.topic.topic
	err := t.client.Update(ctx, func(tx *client.Tx) error {
		kv, err := tx.In(t.client).Get(l.key)
		if errors.Is(err, client.ErrNotFound) || err == nil && kv.CreateRevision != l.created {
			return errGone
		}
		if err != nil {
			return err
		}
		stored, err := parseLetter(kv.Value)
		if err != nil {
			return err
		}
		d := &draft{key: stored.Key, header: Header{headerGroup: g.name}, payload: stored.Payload, partition: -1}
		for name, value := range stored.Header {
			d.header[name] = value
		}
		d.header[headerGroup] = g.name
		if d.key != "" {
			d.partition = t.partitionOf(d.key)
		}
		tx.In(t.client).Delete(l.key)
		return t.publishTx(tx, d, "")
	}, client.ExactlyOnce())
	if err != nil && !errors.Is(err, errGone) {
		return fmt.Errorf("redrive message %s of group %q: %w", l.Msg.Offset, g.name, err)
	}
	return nil
}

// Purge deletes a dead letter. It is not an error if it is already gone.
func (g *Group[T]) Purge(ctx context.Context, l *DeadLetter[T]) error {
	if _, err := g.topic.client.Delete(ctx, l.key); err != nil {
		return fmt.Errorf("purge message %s of group %q: %w", l.Msg.Offset, g.name, err)
	}
	return nil
}
