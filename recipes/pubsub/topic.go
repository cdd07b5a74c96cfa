package pubsub

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"sync/atomic"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
	"github.com/latchkey-go/latchkey/recipes/internal/space"
)

const (
	// defaultPartitions is how many partitions a topic has unless told otherwise.
	defaultPartitions = 8
	// partitionsMax bounds them: one transaction may write to all.
	partitionsMax = 60
	// kubernetesPrefix is where Kubernetes keeps its objects.
	kubernetesPrefix = "/registry/"
)

// Topic is a durable topic of messages with values of type T. All Topic values with the same name, in any process, are
// the same topic. Subscribers of one Topic value share a watch and a buffer. It is safe for concurrent use and needs no
// closing.
type Topic[T any] struct {
	*topic
	codec client.Codec[T]
	keyOf func(T) string // may be nil
}

// topic is a topic without a type. What is not immutable protects itself.
type topic struct {
	client     *client.Client
	name       string
	keys       keys
	partitions int
	log        sequence.Log
	mint       *sequence.Mint
	turn       atomic.Uint32             // of partitions, for messages without a key
	feed       atomic.Pointer[feed]      // of the latest epoch in which the topic existed
	retention  atomic.Pointer[Retention] // as last seen
	witness    atomic.Pointer[witness]
	confirmed  atomic.Int64 // see confirm
	troubled   atomic.Int64 // see trouble
	space      *space.Guard
	trimmer    *trimmer
	dedup      *dedup
	outgoing   []PublishMiddleware
}

// settings is what the registry says of a topic.
type settings struct {
	Partitions int       `json:"partitions"`
	Retention  Retention `json:"retention"`
}

// Option is an option of Open.
type Option func(*options)

type options struct {
	settings   settings
	bounded    bool
	kubernetes bool
	window     window
	dedup      dedupConfig
	codec      any
	keyOf      any
	outgoing   *[]PublishMiddleware // a pointer keeps the struct comparable
	err        error
}

// WithPartitions sets the number of partitions of a new topic, which is how many members of a group can work at once.
// It is from 1 to 60, default 8, and cannot be changed later.
func WithPartitions(n int) Option {
	return func(o *options) {
		if o.settings.Partitions = n; n < 1 || n > partitionsMax {
			o.err = fmt.Errorf("invalid number of partitions: %d; must be 1 to %d", n, partitionsMax)
		}
	}
}

// WithCodec sets how values are encoded. Default: client.JSON. All users of a topic must use the same codec; this is
// not checked.
func WithCodec[T any](c client.Codec[T]) Option { return func(o *options) { o.codec = c } }

// WithKey derives a message's key from its value, for messages published without the Key option.
func WithKey[T any](f func(T) string) Option { return func(o *options) { o.keyOf = f } }

// BesideKubernetes allows creating topics in a cluster that stores Kubernetes objects. They then share its quota and
// history.
func BesideKubernetes() Option { return func(o *options) { o.kubernetes = true } }

// Raw returns the codec of messages that are bytes. They are not copied: neither a
// publisher nor a subscriber may change them.
func Raw() client.Codec[[]byte] { return rawCodec{} }

type rawCodec struct{}

func (rawCodec) Encode(v []byte) ([]byte, error) { return v, nil }
func (rawCodec) Decode(b []byte) ([]byte, error) { return b, nil }

// Open returns the named topic, and creates it if necessary. A new topic needs a retention: [MaxAge], [MaxBytes],
// [MaxMessages], [Interest] or [Unlimited]. For an existing topic the settings can be omitted.
//
// The topic is in the client's namespace. Open is safe to repeat; if ctx ends, the topic may or may not have been
// created.
//
// Errors include [ErrName], [ErrUnbounded], [ErrKubernetes], and [ErrConfig] if the topic exists with other settings
// (see [Topic.SetRetention]).
func Open[T any](ctx context.Context, c *client.Client, name string, opts ...Option) (*Topic[T], error) {
	o := options{window: window{windowMessages, windowBytes}, dedup: dedupConfig{dedupWindow}}
	for _, opt := range opts {
		opt(&o)
	}
	t := &Topic[T]{codec: client.JSON[T]()}
	var ok bool
	if o.codec != nil {
		if t.codec, ok = o.codec.(client.Codec[T]); !ok {
			o.err = fmt.Errorf("codec %T does not encode the topic's type %T", o.codec, *new(T))
		}
	}
	if o.keyOf != nil {
		if t.keyOf, ok = o.keyOf.(func(T) string); !ok {
			o.err = fmt.Errorf("key function %T does not take the topic's type %T", o.keyOf, *new(T))
		}
	}
	err := cmp.Or(checkName(name), o.err)
	if err == nil {
		t.topic, err = open(ctx, c, name, o)
	}
	if err != nil {
		return nil, fmt.Errorf("open topic %q: %w", name, err)
	}
	return t, nil
}

// open reads or creates the topic.
func open(ctx context.Context, c *client.Client, name string, o options) (*topic, error) {
	k := keysOf(name)
	res, err := c.Get(ctx, k.config())
	if err != nil {
		return nil, err
	}
	epoch := c.Epoch()
	var s settings
	created := false
	switch {
	case len(res.KVs) > 0:
		s, err = parseSettings(res.KVs[0].Value)
	case !o.bounded:
		err = ErrUnbounded
	default:
		if !o.kubernetes {
			err = refuseKubernetes(ctx, c)
		}
		if err == nil {
			s, created, err = create(ctx, c, name, settings{cmp.Or(o.settings.Partitions, defaultPartitions), o.settings.Retention})
		}
	}
	if err != nil {
		return nil, err
	}
	if want := o.settings; want.Partitions != 0 && want.Partitions != s.Partitions || o.bounded && want.Retention != s.Retention {
		return nil, &ConfigError{Topic: name, Partitions: s.Partitions, Retention: s.Retention}
	}
	t := &topic{
		client: c, name: name, keys: k, partitions: s.Partitions, log: k.all(s.Partitions),
		mint: sequence.NewMint(), space: space.NewGuard(c, c.Logger()), dedup: &dedup{client: c, conf: o.dedup},
	}
	if o.outgoing != nil {
		t.outgoing = *o.outgoing
	}
	f := newFeed(sequence.NewReader(c, t.log), o.window)
	f.epoch = epoch
	t.feed.Store(f)
	t.retention.Store(&s.Retention)
	t.trimmer = newTrimmer(t, created)
	return t, nil
}

// create creates a topic unless it exists, and returns its settings.
func create(ctx context.Context, c *client.Client, name string, want settings) (s settings, created bool, err error) {
	config, err := json.Marshal(want)
	if err != nil {
		return s, false, err
	}
	k := keysOf(name)
	ops := []client.Op{client.OpPut(k.config(), config), k.all(want.Partitions).Create()}
	for p := range want.Partitions {
		ops = append(ops, k.one(p).Create())
	}
	res, err := c.Txn().If(client.Missing(k.config())).Then(ops...).Else(client.OpGet(k.config())).Commit(ctx)
	if err != nil || res.Succeeded {
		return want, err == nil, err
	}
	s, err = parseSettings(res.Results[0].Get.KVs[0].Value)
	return s, false, err
}

func parseSettings(config []byte) (settings, error) {
	var s settings
	if err := json.Unmarshal(config, &s); err != nil {
		return s, fmt.Errorf("settings: %w", err)
	}
	if s.Partitions < 1 || s.Partitions > partitionsMax {
		return s, fmt.Errorf("stored settings have %d partitions; must be 1 to %d", s.Partitions, partitionsMax)
	}
	return s, nil
}

// refuseKubernetes fails if the cluster, whatever the namespace, holds objects of
// Kubernetes: a topic would use up its quota and its history. A user who may not
// read them was given a prefix on purpose, and is not refused.
func refuseKubernetes(ctx context.Context, c *client.Client) error {
	s, err := c.Session(ctx)
	if err != nil {
		return err
	}
	res, err := s.Client().Get(ctx, kubernetesPrefix, client.Prefix(), client.Limit(1), client.KeysOnly())
	if errors.Is(err, client.ErrPermissionDenied) {
		return nil
	}
	if err != nil {
		return err
	}
	if len(res.KVs) > 0 {
		return ErrKubernetes
	}
	return nil
}

// Name returns the topic's name.
func (t *topic) Name() string { return t.name }

// Partitions returns how many partitions the topic has.
func (t *topic) Partitions() int { return t.partitions }

// partitionOf returns the partition of a key.
func (t *topic) partitionOf(key string) int {
	h := fnv.New32a()
	h.Write([]byte(key))
	return int(h.Sum32() % uint32(t.partitions))
}

// anyPartition returns the next partition in turn, for messages without a key.
func (t *topic) anyPartition() int { return int(t.turn.Add(1) % uint32(t.partitions)) }

// Delete deletes a topic with all its messages, cursors and groups. Publishers and subscribers then get [ErrNoTopic].
// It is not an error if the topic does not exist.
func Delete(ctx context.Context, c *client.Client, name string) error {
	if err := checkName(name); err != nil {
		return fmt.Errorf("delete topic %q: %w", name, err)
	}
	k := keysOf(name)
	_, err := c.Txn().Then(client.OpDelete(k.config()), client.OpDelete(k.prefix, client.Prefix())).Commit(ctx)
	if err != nil {
		return fmt.Errorf("delete topic %q: %w", name, err)
	}
	return nil
}
