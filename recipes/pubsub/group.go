package pubsub

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
)

const (
	defaultConcurrency  = 16
	defaultAttempts     = 20
	defaultDrainTimeout = 10 * time.Second
	defaultCrashes      = 3
	// backoffFirst and backoffLast are the pauses before the second and before late
	// attempts.
	backoffFirst = 100 * time.Millisecond
	backoffLast  = 30 * time.Second
)

// Group is a topic's consumer group. Each message is handled by one member, and messages with the same key one at a
// time and in order. It is immutable.
type Group[T any] struct {
	topic *Topic[T]
	*group
}

// group is a group without a type.
type group struct {
	topic *topic
	name  string
	keys  groupKeys
	err   error // what is wrong with the name; each call returns it
}

// Group returns the named group without contacting the cluster.
func (t *Topic[T]) Group(name string) *Group[T] { return &Group[T]{topic: t, group: t.group(name)} }

func (t *topic) group(name string) *group {
	return &group{topic: t, name: name, keys: t.keys.group(name), err: checkPart(name)}
}

// Name returns the group's name.
func (g *group) Name() string { return g.name }

// RunOption is an option of Group.Run and Group.Batches.
type RunOption func(*runConfig)

type runConfig struct {
	from        Start
	slots       *slots
	maxAttempts int
	maxCrashes  int
	backoff     func(attempt int) time.Duration
	session     *client.Session
	drain       time.Duration
	timeout     time.Duration
	keepDead    deadLimits
	middleware  []Middleware
	buried      *atomic.Bool // since the dead letters were last trimmed

	observed  bool // the client has hooks
	handle    handler
	batchMax  int // zero: messages are handled one by one
	batchWait time.Duration
}

func newRunConfig(opts []RunOption) runConfig {
	conf := runConfig{
		from: Earliest(), slots: newSlots(defaultConcurrency), maxAttempts: defaultAttempts, maxCrashes: defaultCrashes,
		backoff: defaultBackoff, drain: defaultDrainTimeout, buried: new(atomic.Bool),
	}
	for _, o := range opts {
		o(&conf)
	}
	return conf
}

// From sets where a new group starts. Default Earliest.
func From(s Start) RunOption { return func(c *runConfig) { c.from = s } }

// Concurrency limits the handlers that run at once in this Run. Default 16.
func Concurrency(n int) RunOption { return func(c *runConfig) { c.slots = newSlots(max(n, 1)) } }

// MaxAttempts is how often a message is tried before it becomes a dead letter.
// Default 20.
func MaxAttempts(n int) RunOption { return func(c *runConfig) { c.maxAttempts = max(n, 1) } }

// MaxCrashes is how many members may die while handling a message, after a first death in its partition, before it
// becomes a dead letter with [ErrCrashed]. Default 3. A group cannot tell why they died, so allow more if something
// else, such as a queue's job, can crash several processes in a row.
func MaxCrashes(n int) RunOption { return func(c *runConfig) { c.maxCrashes = max(n, 1) } }

// Backoff sets the pause after each failed attempt, counted from 1. The default starts at 100 ms, doubles up to 30 s,
// and is shortened by a random amount of up to half.
func Backoff(f func(attempt int) time.Duration) RunOption {
	return func(c *runConfig) { c.backoff = f }
}

// WithSession makes the member use s instead of the client's default session. Run ends when s does.
func WithSession(s *client.Session) RunOption { return func(c *runConfig) { c.session = s } }

// DrainTimeout limits how long handlers may continue after ctx has ended or a partition has been reassigned. Then their
// contexts end. Default 10 s.
func DrainTimeout(d time.Duration) RunOption { return func(c *runConfig) { c.drain = max(d, 0) } }

// HandlerTimeout limits each call of the handler, or each batch of Batches. Its
// context then ends with [ErrTimeout] as the cause, and an error counts as a failed
// attempt. A message's own [Timeout] takes precedence. Default: none.
//
// A handler that has not returned a second later is abandoned: the attempt has
// failed and its Tx is refused, but it keeps one of the Concurrency slots.
func HandlerTimeout(d time.Duration) RunOption { return func(c *runConfig) { c.timeout = d } }

// KeepDead limits the group's dead letters by age and by number; the oldest messages
// are deleted within seconds. Zero means no limit, which is the default for both.
func KeepDead(age time.Duration, letters int) RunOption {
	return func(c *runConfig) { c.keepDead = deadLimits{age: age, letters: int64(letters)} }
}

func defaultBackoff(attempt int) time.Duration {
	return backoff.Policy{Min: backoffFirst, Max: backoffLast}.Delay(attempt - 1)
}

// Dead wraps an error of a handler so that its message becomes a dead letter
// without further attempts.
func Dead(err error) error {
	if err == nil {
		err = errors.New("handler rejected the message")
	}
	return &deadError{err}
}

type deadError struct{ error }

func (e *deadError) Unwrap() error { return e.error }

// Run joins the group until ctx ends, takes a share of the topic's partitions, and calls h for each message. A message
// is handled when its Tx commits or h returns nil. The latter is stored within 50 ms or 64 messages, so a crash can
// repeat some messages. After an error or a panic the message is retried with a backoff, while later messages with the
// same key wait. After MaxAttempts it becomes a dead letter.
//
// h's context ends with [ErrLost] when the partition is lost, and DrainTimeout after ctx has ended. Run then stores its
// progress, releases its partitions and returns ctx's error. It waits at most a second for a handler whose context has
// ended.
//
// Run outlasts outages, a full store and the loss of the client's session. In a restored cluster it resumes at the
// restored cursors, and in a re-created one it creates the topic and group again. Other errors include [ErrName],
// [ErrNoTopic] if the topic is deleted, the end of a session given by WithSession, and the client's permanent errors.
func (g *Group[T]) Run(ctx context.Context, h func(ctx context.Context, m *Msg[T]) error, opts ...RunOption) error {
	conf := newRunConfig(opts)
	if conf.handle = g.topic.handler(h); len(conf.middleware) > 0 {
		conf.handle = g.topic.wrap(h, conf.middleware)
	}
	return g.run(ctx, conf)
}

// run is a member in one session after the other. It always ends with an error.
func (g *group) run(ctx context.Context, conf runConfig) error {
	ctx = client.WithReserve(ctx)
	conf.observed = report.On(g.topic.client)
	start, mark := conf.from, newBookmark(conf.from)
	var epoch *uint64 // in which the group was made
	err := g.err
	if err == nil {
		err = g.topic.loop(ctx, "join group "+g.name, func(f *feed) error {
			if epoch != nil && *epoch != f.epoch {
				start = mark.rewind()
			}
			if err := g.make(ctx, start); err != nil { // it may have been deleted since
				return err
			}
			start, epoch = conf.from, &f.epoch
			return g.join(ctx, f.epoch, conf)
		})
	}
	if err == nil {
		err = conf.session.Err()
	}
	return fmt.Errorf("group %q of topic %q: %w", g.name, g.topic.name, err)
}

// join is a member for one session. It returns nil if that was the caller's and has ended.
func (g *group) join(ctx context.Context, epoch uint64, conf runConfig) error {
	defer g.topic.trimmer.keep(ctx)()
	defer g.limitDead(ctx, conf.keepDead, conf.buried)()
	run := func(s *client.Session) error { return newMember(g, s, epoch, conf).run(ctx) }
	if conf.session == nil {
		return inSession(ctx, g.topic.client, run)
	}
	switch err := run(conf.session); {
	case ctx.Err() == nil && conf.session.Err() != nil:
		return nil
	case errors.Is(err, errRejoin):
		return fmt.Errorf("%w: %w", client.ErrSessionLost, err)
	default:
		return err
	}
}

// make creates the group with all its cursors, unless it exists.
func (g *group) make(ctx context.Context, from Start) error {
	name := g.topic.keys.groupNames() + g.name
	res, err := g.topic.client.Get(ctx, name)
	if err != nil || len(res.KVs) > 0 {
		return err
	}
	p, err := g.topic.resolve(ctx, from)
	if err != nil {
		return err
	}
	ops := append(g.place(p), client.OpPut(name, []byte("{}")))
	_, err = g.topic.client.Txn().If(client.Missing(name), client.Exists(g.topic.keys.config())).Then(ops...).Commit(ctx)
	return err
}

// place returns the operations that put all cursors to a place.
func (g *group) place(p place) []client.Op {
	var ops []client.Op
	cur := startAt(p)
	cur.Owner = uuid.NewString()
	for i := range g.topic.partitions {
		ops = append(ops, client.OpPut(g.keys.cursor(i), cur.encode()))
	}
	return ops
}

// Seek moves the group to a start position, and creates the group if necessary. Members follow shortly. Messages that
// they are handling at the time may be handled again.
func (g *group) Seek(ctx context.Context, to Start) error {
	p, err := g.topic.resolve(ctx, to)
	if err == nil && g.err != nil {
		err = g.err
	}
	if err == nil {
		ops := append(g.place(p), client.OpPut(g.topic.keys.groupNames()+g.name, []byte("{}")),
			client.OpPut(g.keys.moved(), []byte(to.String())))
		_, err = g.topic.client.Txn().Then(ops...).Commit(client.WithReserve(ctx))
	}
	if err != nil {
		return fmt.Errorf("seek group %q of topic %q: %w", g.name, g.topic.name, err)
	}
	return nil
}

// Delete deletes the group with its cursors and dead letters. Running members create it again.
func (g *group) Delete(ctx context.Context) error {
	err := g.err
	if err == nil {
		_, err = g.topic.client.Txn().Then(
			client.OpDelete(g.topic.keys.groupNames()+g.name),
			client.OpDelete(g.keys.prefix, client.Prefix()),
		).Commit(ctx)
	}
	if err != nil {
		return fmt.Errorf("delete group %q of topic %q: %w", g.name, g.topic.name, err)
	}
	return nil
}

// Groups returns the names of the topic's groups, in order.
func (t *topic) Groups(ctx context.Context) ([]string, error) {
	prefix := t.keys.groupNames()
	res, err := t.client.Get(ctx, prefix, client.Prefix(), client.KeysOnly())
	if err != nil {
		return nil, fmt.Errorf("groups of topic %q: %w", t.name, err)
	}
	var names []string
	for _, kv := range res.KVs {
		names = append(names, strings.TrimPrefix(kv.Key, prefix))
	}
	return names, nil
}
