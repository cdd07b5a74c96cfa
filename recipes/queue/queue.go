package queue

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/portable"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/shared"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/admin"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/producer"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// ID identifies a job for its whole life, including while it is retried, delayed or dead.
type ID string

func convertIDs[To, From ~string](ids []From) (converted []To) {
	for _, id := range ids {
		converted = append(converted, To(id))
	}
	return converted
}

// Queue is a durable queue of jobs with values of type T. All Queue values with the same name, in any process, are the
// same queue. It is safe for concurrent use.
type Queue[T any] struct {
	*core
	outboxHandle[T]
	codec client.Codec[T]
}

// core is what does not depend on the type of the values.
type core struct {
	root     *client.Client // that of Open
	name     string
	opts     options
	store    *store.Store
	enqueuer *producer.Enqueuer
	admin    *admin.Admin
}

const (
	nameBytesMax    = 256
	kubernetesRange = "/registry/"
)

// Open returns the named queue, and creates it if necessary. ctx applies only to the call. The Queue needs no closing,
// and can be opened in every request: that costs two reads, and its writers, leases and limits belong to the client and
// the name, and are freed when idle. It is a request.
//
// A name has at most 256 bytes and may contain slashes. A segment after a slash must not be empty or one of the letters
// i, j, k, m, p, r, u, w and x, which the queue uses for its own keys. Package recipes/names builds a valid name from
// any text.
//
// Errors include [ErrName], [ErrOption], [ErrKubernetes], [ErrMismatch] and [ErrNoQueue].
func Open[T any](ctx context.Context, c *client.Client, name string, opts ...Option) (*Queue[T], error) {
	o, err := newOptions(append([]Option{WithLogger(c.Logger())}, opts...))
	if err != nil {
		return nil, fmt.Errorf("open queue %q: %w", name, err)
	}
	q := &Queue[T]{codec: client.JSON[T]()}
	q.outboxHandle = portable.NewHandle(destination[T]{q})
	if o.codec != nil {
		codec, ok := o.codec.(client.Codec[T])
		if !ok {
			return nil, fmt.Errorf("open queue %q: %w: codec %T does not encode the queue's type %T", name, ErrOption, o.codec, *new(T))
		}
		q.codec = codec
	}
	if q.core, err = open(ctx, c, name, o); err != nil {
		return nil, fmt.Errorf("open queue %q: %w", name, err)
	}
	if !o.mustExist { // a monitor opens every queue that way, and sends to none
		c.Hooks().Announce(hooks.Activity{Kind: hooks.Send, Recipe: hooks.Queue, Name: name})
	}
	return q, nil
}

func open(ctx context.Context, c *client.Client, name string, o options) (*core, error) {
	if err := checkName(name); err != nil {
		return nil, err
	}
	st := store.New(c, store.Config{
		Name: name, Shards: o.shards, Lanes: o.lanes, MustExist: o.mustExist, Session: o.session,
		DeadMaxAge: o.deadAge, DeadMaxCount: o.deadCount, Log: report.Logger(c, o.log),
	})
	q := &core{root: c, name: name, opts: o, store: st, admin: admin.New(st), enqueuer: producer.New(producer.Config{
		Store: st, MaxLength: o.maxLength,
		Duplicate: func(holders []string) error { return &DuplicateError{Jobs: convertIDs[ID](holders)} },
	})}
	if err := q.refuseKubernetes(ctx); err != nil {
		return nil, err
	}
	conf, err := q.store.Open(ctx)
	if err != nil {
		return nil, err
	}
	if o.lanes != 0 && o.lanes != conf.Lanes {
		return nil, fmt.Errorf("%w: it has %d priorities, not %d", ErrMismatch, conf.Lanes, o.lanes)
	}
	if o.shards != 0 && o.shards != conf.Shards && shared.First(st.Client, fmt.Sprint("shards ", o.shards, conf.Shards)) {
		st.Log.Warn("queue has another number of shards than WithShards gives; keeping it", "stored", conf.Shards, "option", o.shards)
	}
	return q, nil
}

func checkName(name string) error {
	return layout.CheckName(ErrName, name, layout.RequirePath, layout.RequireMaxBytes(nameBytesMax), func(name string) string {
		// Such a queue would be among the keys of another: "mail/x/" has the dead letters of "mail".
		segments := strings.Split(name, "/")[1:]
		if i := slices.IndexFunc(segments, layout.IsQueueSection); i >= 0 {
			return fmt.Sprintf("must not have the segment %q after a slash: queues use it for their own keys", segments[i])
		}
		return ""
	})
}

// refuseKubernetes returns ErrKubernetes if the cluster has keys of Kubernetes and the user may read them.
func (q *core) refuseKubernetes(ctx context.Context) error {
	if q.opts.kubernetes || q.opts.mustExist {
		return nil
	}
	s, err := q.store.Session(ctx)
	if errors.Is(err, client.ErrNoSpace) {
		return nil // no queue can be created now, and one that exists must open to be drained or purged
	}
	if err != nil {
		return retry.NotApplied(err)
	}
	res, err := s.Client().Get(ctx, kubernetesRange, client.Prefix(), client.Limit(1), client.KeysOnly())
	switch {
	case errors.Is(err, client.ErrPermissionDenied):
		return nil
	case err != nil:
		return err
	case len(res.KVs) > 0:
		return ErrKubernetes
	}
	return nil
}

// Name returns the queue's name.
func (q *core) Name() string { return q.name }

// Created returns the revision at which the queue was created, as of Open or a later call that has read its settings.
// It differs for a queue that was deleted and created again. It is a cheap, local call.
func (q *core) Created() client.Revision { return client.Revision(q.store.Last().Created) }
