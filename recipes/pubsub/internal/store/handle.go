package store

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/sharedread"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

// Handle follows a topic's name through its incarnations. It is safe for concurrent use.
type Handle struct {
	Client *client.Client
	Name   string
	Keys   Keys
	*Reporter

	mu     sync.Mutex // serializes writes of latest
	latest atomic.Pointer[observation]
}

// observation is the result of reading the settings.
type observation struct {
	topic    *Topic
	settings Settings
	modified client.Revision // of the settings
	revision client.Revision
	deleted  bool // topic no longer exists
}

// NewHandle returns a handle without contacting the cluster. Refresh or Create must succeed before any other use.
func NewHandle(c *client.Client, name string) *Handle {
	return &Handle{Client: c, Name: name, Keys: KeysOf(name), Reporter: &Reporter{client: c, topic: name}}
}

// Last returns the incarnation that was seen last.
func (h *Handle) Last() *Topic { return h.latest.Load().topic }

// Settings returns the settings that were seen last.
func (h *Handle) Settings() Settings { return h.latest.Load().settings }

// Retention returns the retention that was seen last.
func (h *Handle) Retention() Retention { return h.Settings().Retention }

// RetentionIf returns the retention that was seen last, and the condition that it is still the stored one.
func (h *Handle) RetentionIf() (Retention, client.Compare) {
	last := h.latest.Load()
	return last.settings.Retention, client.ModRevision(h.Keys.Settings).Equal(last.modified)
}

// RecordOverhead returns what the byte limit counts for a record besides its value, by the settings that were seen last.
func (h *Handle) RecordOverhead() int {
	if !h.Settings().Overhead {
		return 0
	}
	return len(h.Client.Prefix()) + len(h.Keys.Log) + recordKeyBytes + quotaKeyBytes
}

// Current is Last, without a request, unless the cluster has changed or the topic was found deleted.
func (h *Handle) Current(ctx context.Context) (*Topic, error) {
	if last := h.latest.Load(); last.topic.Epoch == h.Client.Epoch() && !last.deleted {
		return last.topic, nil
	}
	return h.Refresh(ctx)
}

// Refresh reads which incarnation exists now, or returns ErrNoTopic. If the topic is missing because the cluster was
// re-created, or restored from before the topic, it creates the topic again with the settings seen last.
func (h *Handle) Refresh(ctx context.Context) (*Topic, error) {
	t, err := h.load(ctx, nil)
	if last := h.latest.Load(); errors.Is(err, ErrNoTopic) && last != nil && !last.deleted {
		return h.Create(client.WithReserve(ctx), last.settings)
	}
	return t, err
}

// Create creates the topic unless it exists, and returns the incarnation, whose settings may be different.
func (h *Handle) Create(ctx context.Context, s Settings) (*Topic, error) {
	ops := []client.Op{client.OpPut(h.Keys.Settings, s.Encode()), sequence.Log{Floor: h.Keys.Floor}.Create()}
	for p := range s.Partitions {
		ops = append(ops, sequence.Log{Floor: h.Keys.PartitionFloor(p)}.Create())
	}
	return h.load(ctx, ops)
}

// load reads the settings, after executing create if there are none.
func (h *Handle) load(ctx context.Context, create []client.Op) (t *Topic, err error) {
	changed := func(err error) bool { return errors.Is(err, client.ErrClusterChanged) }
	err = retry.While(ctx, changed, func() error {
		epoch := h.Client.Epoch()
		res, err := h.readSettings(ctx, epoch, create)
		if err == nil {
			t, err = h.observe(epoch, res.Revision, res.KVs)
		}
		return err
	})
	return t, err
}

// readSettings reads the settings. If they are missing, it first executes create, which may be empty.
func (h *Handle) readSettings(ctx context.Context, epoch uint64, create []client.Op) (*client.GetResult, error) {
	read := sharedread.Key(h.Keys.Settings)
	if len(create) == 0 {
		return sharedread.Get(ctx, h.Client, read)
	}
	get := read.Op()
	res, err := h.Client.Txn().InEpoch(epoch).If(client.Missing(h.Keys.Settings)).Then(append(create, get)...).Else(get).Commit(ctx)
	if err != nil {
		return nil, err
	}
	return &client.GetResult{Revision: res.Revision, KVs: res.Results[len(res.Results)-1].Get.KVs}, nil
}

// observe records the settings that were read at a revision, unless later ones are known.
func (h *Handle) observe(epoch uint64, revision client.Revision, kvs []client.KV) (*Topic, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	last := h.latest.Load()
	sameEpoch := last != nil && last.topic.Epoch == epoch
	switch {
	case epoch != h.Client.Epoch():
		return nil, client.ErrClusterChanged
	case sameEpoch && last.revision >= revision:
	case len(kvs) == 0 && !sameEpoch:
		return nil, ErrNoTopic
	case len(kvs) == 0:
		last = &observation{topic: last.topic, settings: last.settings, revision: revision, deleted: true}
	default:
		s, err := settingsOf(kvs[0])
		if err != nil {
			return nil, err
		}
		next := &observation{settings: s, modified: kvs[0].ModRevision, revision: revision}
		if created := kvs[0].CreateRevision; sameEpoch && last.topic.Created == created {
			next.topic = last.topic
		} else {
			next.topic = h.incarnation(epoch, created, s.Partitions)
		}
		last = next
	}
	if h.latest.Store(last); last.deleted {
		return nil, ErrNoTopic
	}
	return last.topic, nil
}

func (h *Handle) incarnation(epoch uint64, created client.Revision, partitions int) *Topic {
	t := &Topic{
		Client: h.Client, Name: h.Name, Keys: h.Keys, Partitions: partitions, Epoch: epoch, Created: created, Reporter: h.Reporter, handle: h,
		Log: sequence.Log{Floor: h.Keys.Floor, Under: h.Keys.Log, Created: created},
	}
	for p := range partitions {
		t.Log.Lanes = append(t.Log.Lanes, h.Keys.Partition(p))
	}
	return t
}

// Retention returns the retention that was seen last.
func (t *Topic) Retention() Retention { return t.handle.Retention() }

// Remove deletes the key of a topic, group or durable name, with other operations. It compares the key's identity, so a
// request that is resent or late spares one that was created again.
func Remove(ctx context.Context, c *client.Client, key string, also client.Op) error {
	epoch := c.Epoch()
	kv, err := c.GetOne(ctx, key)
	if err != nil && !errors.Is(err, client.ErrNotFound) {
		return err
	}
	return retry.Do(ctx, func() error {
		_, err := c.Txn().InEpoch(epoch).If(client.CreateRevision(key).Equal(kv.CreateRevision)).Then(client.OpDelete(key), also).Commit(ctx)
		return err
	})
}

// Loop is the retry loop of a long-running call. Each attempt gets the incarnation that exists at its start. An attempt
// during which the cluster changed is followed by another, whatever its error.
func (h *Handle) Loop(ctx context.Context, operation string, attempt func(*Topic) error) error {
	return retry.Loop(ctx, func(err error) { h.Trouble(operation, err) }, func() error {
		t, err := h.Refresh(ctx)
		if err != nil {
			return err
		}
		if err = attempt(t); err != nil && h.Client.Epoch() != t.Epoch {
			return client.ErrClusterChanged
		}
		return err
	})
}
