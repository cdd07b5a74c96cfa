package pubsub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

const (
	// MessageBytesMax is the maximum stored size of a message's value, key and headers.
	MessageBytesMax = 1 << 20
	// publishTimeout bounds a Publish whose context has no deadline.
	publishTimeout = 10 * time.Second
	// reseedsMax bounds how often an id is made anew because the floor has passed
	// it: each answer tells a newer revision, so once should do.
	reseedsMax = 16
	// confirmPause is how long PublishTx relies on the revision that the client has seen.
	confirmPause = time.Second
	// witnessAge is how long the last record of a Topic object seeds the next ids.
	witnessAge = 100 * time.Millisecond
)

// PublishOption is an option of Publish, PublishTx and Publisher.Publish.
type PublishOption func(*publication)

// publication is what the options of a message make.
type publication struct {
	key     string
	keyed   bool
	header  Header
	dedup   string
	timeout time.Duration
}

// Key sets the message's key, overriding WithKey.
func Key(key string) PublishOption {
	return func(p *publication) { p.key, p.keyed = key, true }
}

// WithHeader adds a header.
func WithHeader(name, value string) PublishOption {
	return func(p *publication) {
		if p.header == nil {
			p.header = Header{}
		}
		p.header[name] = value
	}
}

// Timeout limits each call of a group's handler for this message, in place of the
// [HandlerTimeout].
func Timeout(d time.Duration) PublishOption { return func(p *publication) { p.timeout = d } }

// DedupID sets the message's dedup id. Another message with the same id is not published within the dedup window; see
// [WithDedupWindow].
func DedupID(id string) PublishOption { return func(p *publication) { p.dedup = id } }

// draft makes a message of a value.
func (t *Topic[T]) draft(v T, opts []PublishOption) (*draft, publication, error) {
	var p publication
	for _, o := range opts {
		o(&p)
	}
	if !p.keyed && t.keyOf != nil {
		p.key = t.keyOf(v)
	}
	b, err := t.codec.Encode(v)
	if err != nil {
		return nil, p, fmt.Errorf("encode message: %w", err)
	}
	delete(p.header, headerGroup)
	if p.timeout > 0 {
		WithHeader(headerTimeout, strconv.FormatInt(max(p.timeout.Milliseconds(), 1), 10))(&p)
	}
	d := &draft{key: p.key, header: p.header, payload: b}
	return d, p, t.place(d)
}

// place checks the size of a message, and gives it the partition of its key.
func (t *topic) place(d *draft) error {
	if d.bytes() > MessageBytesMax {
		return fmt.Errorf("%w: %d bytes with key and headers; the limit is %d", ErrTooLarge, d.bytes(), MessageBytesMax)
	}
	d.partition = -1
	if d.key != "" {
		d.partition = t.partitionOf(d.key)
	}
	return nil
}

// Publish publishes a message and returns its offset once a majority of members has stored it. If a response is lost,
// Publish retries until ctx ends, and the message is stored once. A ctx without a deadline gets 10 s.
//
// Errors include [ErrDuplicate], [ErrTooLarge], [ErrNoTopic], and [client.ErrNoSpace] once 90 % of the store's quota is
// in use. The message was not published unless the error is [client.ErrUncertain].
func (t *Topic[T]) Publish(ctx context.Context, v T, opts ...PublishOption) (Offset, error) {
	d, p, err := t.draft(v, opts)
	var at Offset
	switch dedup := p.dedup; {
	case err != nil:
	case t.outgoing == nil:
		at, err = t.publishObserved(ctx, d, dedup)
	default:
		at, err = t.intercept(ctx, d, func(ctx context.Context, d *draft) (Offset, error) { return t.publishObserved(ctx, d, dedup) })
	}
	if err != nil {
		return Offset{}, fmt.Errorf("publish to topic %q: %w", t.name, err)
	}
	return at, nil
}

// publish commits one message.
func (t *topic) publish(ctx context.Context, d *draft, dedup string) (Offset, error) {
	if d.partition < 0 {
		d.partition = t.anyPartition()
	}
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, publishTimeout)
		defer cancel()
	}
	w := newWrite([]*draft{d}, time.Now().UnixMilli())
	w.dedup = dedup
	at, err := t.write(ctx, w)
	switch {
	case err == nil:
		t.trimmer.published(ctx, 1, w.bytes)
	case errors.Is(err, client.ErrNoSpace):
		t.trimmer.published(ctx, 0, 0) // which may make room
	}
	return at, err
}

// PublishTx stages a message in a transaction of [client.Client.Update]. It is published at the transaction's revision,
// if that commits. Each message costs two conditions and one operation, of the 128 that a server allows by default.
//
// Errors include [ErrDuplicate], which is found by a read in the transaction, [ErrTooLarge], and those of the codec and
// of reads. A duplicate leaves the transaction usable. The other errors fail it even if the caller ignores them.
func (t *Topic[T]) PublishTx(tx *client.Tx, v T, opts ...PublishOption) error {
	d, p, err := t.draft(v, opts)
	switch dedup := p.dedup; {
	case err != nil:
	case t.outgoing == nil:
		err = t.stage(tx.Context(), tx, d, dedup)
	default:
		_, err = t.intercept(tx.Context(), d, func(ctx context.Context, d *draft) (Offset, error) { return Offset{}, t.stage(ctx, tx, d, dedup) })
	}
	if err == nil {
		return nil
	}
	err = fmt.Errorf("publish to topic %q: %w", t.name, err)
	if !errors.Is(err, ErrDuplicate) {
		tx.BeforeCommit(func() error { return err })
	}
	return err
}

// stage is publishTx for a new message, which needs space and is reported to the hooks.
func (t *topic) stage(ctx context.Context, tx *client.Tx, d *draft, dedup string) error {
	span := t.beginSend(ctx, d)
	err := t.space.Admit(tx.Context(), d.bytes())
	if err == nil {
		err = t.publishTx(tx, d, dedup)
	} else {
		t.trimmer.published(tx.Context(), 0, 0) // which may make room
	}
	span.Staged("", err)
	return err
}

func (t *topic) publishTx(tx *client.Tx, d *draft, dedup string) error {
	if d.partition < 0 {
		d.partition = t.anyPartition()
	}
	if err := t.confirm(tx); err != nil {
		return err
	}
	in := tx.In(t.client)
	w := newWrite([]*draft{d}, time.Now().UnixMilli())
	id := t.mint.Next(t.client.Seen(), w.messages)
	if dedup != "" {
		key := t.keys.dedup(dedupHash(dedup))
		kv, err := in.Get(key)
		if err == nil {
			return duplicate(dedup, kv)
		}
		if !errors.Is(err, client.ErrNotFound) {
			return err
		}
		lease, err := t.dedup.lease(tx.Context())
		if err != nil {
			return err
		}
		in.Put(key, []byte(id.String()), client.WithLease(lease))
	}
	r := w.records[0]
	key := sequence.Key(t.keys.lane(r.partition), id, r.note)
	in.If(client.Value(t.keys.floor()).Less([]byte(id.String())), client.Missing(key))
	in.Put(key, r.value)
	tx.AfterCommit(func(client.Revision) { t.trimmer.published(tx.Context(), w.messages, w.bytes) })
	return nil
}

// confirm makes sure that the topic exists and that the client's revision is of the
// current cluster, since an id is made from it. That costs a read, unless tx has made
// one or the last was within confirmPause.
func (t *topic) confirm(tx *client.Tx) error {
	ctx, now := tx.Context(), int64(time.Since(t.trimmer.opened))
	if tx.Revision() == 0 && now-t.confirmed.Load() > int64(confirmPause) {
		if _, err := t.client.Get(ctx, t.keys.floor(), client.CountOnly()); err != nil {
			return err
		}
		t.confirmed.Store(now)
	}
	_, err := t.current(ctx)
	return err
}

// write is one commit to the log: a record for each partition that it has messages
// for, under the same id.
type write struct {
	records  []record
	messages int
	bytes    int
	dedup    string   // only with one message
	witness  *witness // of its id's seed; may be nil
}

// witness is a record that was just committed. An id's seed must be a revision of the
// cluster that takes the write: after a restore it may be ahead, and readers would not
// find the record. A write proves its seed by the condition that the witness of that
// revision exists, or else by a read at that revision, which costs the server more.
type witness struct {
	key      string
	revision client.Revision
	at       time.Time
}

// record is the part of a write that goes to one partition.
type record struct {
	partition int
	note      string
	value     []byte
}

// newWrite makes records of messages, whose order is that of their offsets.
func newWrite(drafts []*draft, ms int64) *write {
	w := &write{messages: len(drafts)}
	var order []int
	parts := make(map[int][]*draft, 1)
	for i, d := range drafts {
		d.index = uint64(i)
		if parts[d.partition] == nil {
			order = append(order, d.partition)
		}
		parts[d.partition] = append(parts[d.partition], d)
	}
	for _, p := range order {
		value := encodeRecord(parts[p], ms)
		w.bytes += len(value)
		last := parts[p][len(parts[p])-1].index
		w.records = append(w.records, record{partition: p, note: note(len(parts[p]), len(value), last), value: value})
	}
	return w
}

// write commits records and returns the offset of the first message.
//
// The same transaction is sent until its outcome is known: its conditions, that the
// floor is below the id and that the keys are new, let it be executed once only. A
// record is deleted only below the floor, so that late repetitions can not bring it
// back.
func (t *topic) write(ctx context.Context, w *write) (Offset, error) {
	for n := range reseedsMax {
		f, err := t.current(ctx)
		if err != nil {
			return Offset{}, err
		}
		seed := t.client.Seen()
		w.witness = nil
		if last := t.witness.Load(); n == 0 && last != nil && time.Since(last.at) < witnessAge {
			w.witness, seed = last, last.revision
		}
		at, err := t.writeAs(ctx, w, t.mint.Next(seed, w.messages))
		if changed := errors.Is(err, ErrNoTopic) && t.client.Epoch() != f.epoch; !changed && !errors.Is(err, errReseed) {
			return at, err
		}
	}
	return Offset{}, fmt.Errorf("trimming overtook the message in each of %d attempts: %w", reseedsMax, client.ErrConflict)
}

// writeAs commits a write under one id, or finds that this id never will be.
func (t *topic) writeAs(ctx context.Context, w *write, id sequence.ID) (Offset, error) {
	if err := t.space.Admit(ctx, w.bytes); err != nil {
		return Offset{}, err
	}
	var uncertain error
	for n := 0; ; n++ {
		res, err := t.send(ctx, w, id)
		switch {
		case err == nil && res.Succeeded:
			t.witness.Store(&witness{key: t.firstKey(w, id), revision: res.Revision, at: time.Now()})
			return Offset{Revision: res.Revision, Index: id.Count}, nil
		case err == nil:
			return t.refused(ctx, res, w, id, uncertain)
		case errors.Is(err, client.ErrFutureRevision), errors.Is(err, client.ErrCompacted):
			// The conditions held, so no earlier attempt was applied. The error tells no revision.
			_, err := t.client.Get(ctx, t.keys.floor(), client.CountOnly())
			return Offset{}, cmp.Or(err, errReseed)
		case errors.Is(err, client.ErrLeaseNotFound) && w.dedup != "" && uncertain == nil && n < reseedsMax:
			t.dedup.forget()
		case errors.Is(err, client.ErrUncertain):
			if uncertain = err; !retry.Pause(ctx, n) {
				return Offset{}, err
			}
		case uncertain != nil: // what this attempt says does not tell of the one before
			if !retry.Pause(ctx, n) {
				return Offset{}, uncertain
			}
		default:
			return Offset{}, err
		}
	}
}

// errReseed: the id was refused, and another may not be.
var errReseed = errors.New("id was refused")

// firstKey returns the key of a write's first record.
func (t *topic) firstKey(w *write, id sequence.ID) string {
	return sequence.Key(t.log.Lanes[w.records[0].partition], id, w.records[0].note)
}

// send commits a write under an id.
func (t *topic) send(ctx context.Context, w *write, id sequence.ID) (*client.TxnResult, error) {
	txn := t.client.Txn()
	for i, r := range w.records {
		compares, put := t.log.Append(t.log.Lanes[r.partition], id, r.note, r.value)
		if i > 0 {
			compares = compares[1:] // the floor is the same for all
		}
		txn.If(compares...).Then(put)
	}
	if w.witness != nil {
		txn.If(client.CreateRevision(w.witness.key).Equal(id.Seed))
	} else {
		txn.Then(client.OpGet(t.keys.floor(), client.AtRevision(id.Seed), client.CountOnly()))
	}
	txn.Else(client.OpGet(t.keys.floor()), client.OpGet(t.firstKey(w, id), client.KeysOnly()))
	if w.dedup != "" {
		lease, err := t.dedup.lease(ctx)
		if err != nil {
			return nil, err
		}
		key := t.keys.dedup(dedupHash(w.dedup))
		txn.If(client.Missing(key)).Then(client.OpPut(key, []byte(id.String()), client.WithLease(lease)))
		txn.Else(client.OpGet(key))
	}
	return txn.Commit(ctx)
}

// refused tells why a write was not executed: perhaps because it was before.
func (t *topic) refused(ctx context.Context, res *client.TxnResult, w *write, id sequence.ID, uncertain error) (Offset, error) {
	floor, key := res.Results[0].Get.KVs, res.Results[1].Get.KVs
	switch {
	case len(key) > 0 && uncertain != nil:
		return Offset{Revision: key[0].CreateRevision, Index: id.Count}, nil
	case len(floor) == 0:
		return Offset{}, errors.Join(ErrNoTopic, uncertain)
	}
	if w.dedup != "" && len(res.Results[2].Get.KVs) > 0 {
		kv := res.Results[2].Get.KVs[0]
		if string(kv.Value) == id.String() {
			return Offset{Revision: kv.CreateRevision, Index: id.Count}, nil
		}
		return Offset{}, duplicate(w.dedup, kv)
	}
	if uncertain != nil {
		// It may have been executed, and trimmed since.
		if p, err := t.readPast(ctx); err != nil || p.history.Trimmed.Until > id.Seed {
			return Offset{}, uncertain
		}
	}
	return Offset{}, errReseed
}
