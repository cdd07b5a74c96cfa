package group

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"
	"uuid"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/internal/caller"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/internal/space"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/presence"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// Config configures Run. Package pubsub documents the options behind most fields, and has their defaults.
type Config struct {
	Name string
	// RunID identifies the caller over all its sessions. While a member has it, the caller has not crashed.
	RunID   string
	From    store.Start
	Session *client.Session // nil for the client's default session
	// Handle is the handler. attempt.Policy judges its result, unless that is ErrLeft.
	Handle func(context.Context, *Call) error
	// Log has the attributes that name the topic and the group.
	Log *slog.Logger
	// Expire deletes the messages that have expired while the topic was idle.
	Expire func(context.Context, *store.Topic)
	// KeepTrimmed applies the topic's retention until stop is called.
	KeepTrimmed func(context.Context, *store.Topic) (stop func())

	Concurrency, MaxCrashes int // at least 1
	MaxAttempts             int // zero if the program has set none; see retrier.maxAttempts
	Backoff                 func(attempt int) time.Duration
	Timeout, DrainTimeout   time.Duration
	DeadMaxAge              time.Duration
	DeadMaxCount            int

	// BatchMax, unless it is zero, is how many messages a call may have. All calls then run in the user's one loop.
	BatchMax  int
	BatchWait time.Duration
}

// runState is the state of a Run that outlives its sessions, and that all partitions share. Its parts are safe for
// concurrent use.
type runState struct {
	conf      Config
	process   caller.Process // for which the member runs
	policy    attempt.Policy
	slots     *slotPool
	repeats   *attempt.Repeats
	probation *probation
	gate      *attempt.Gate
	space     *space.Guard

	failureRun failureRun
	blockedLog logBudget
	unwritten  atomic.Int64 // see space.Record.Unwritten
}

func newRunState(h *store.Handle, conf Config, process caller.Process) *runState {
	pool := attempt.NewPool(attempt.Config{
		Size: conf.Concurrency, ErrTimeout: store.ErrTimeout, Log: conf.Log,
		Hooks: h.Client.Hooks(), Activity: hooks.Activity{Recipe: hooks.Topic, Name: h.Name, Group: conf.Name},
	})
	subject := report.Subject{Recipe: store.Recipe, Client: h.Client, Name: h.Name, Log: conf.Log}
	return &runState{
		conf:      conf,
		process:   process,
		policy:    attempt.Policy{MaxAttempts: conf.MaxAttempts, Backoff: conf.Backoff, Log: conf.Log},
		slots:     &slotPool{pool: pool, size: conf.Concurrency, batches: conf.BatchMax > 0, timeout: conf.Timeout, log: conf.Log},
		repeats:   &attempt.Repeats{Consumer: subject},
		probation: newProbation(),
		gate:      attempt.GateOf(h.Client),
		space:     space.Of(h.Client, h.Keys.Prefix),
	}
}

// Run is a member of a group, in one session after the other. It returns nil when Config.Session has ended, and
// otherwise ctx's error or a permanent one.
func Run(ctx context.Context, h *store.Handle, conf Config) error {
	ctx = client.WithReserve(ctx)
	shared := newRunState(h, conf, caller.Of(ctx))
	// The trimmer outlasts the attempts to join, which fail in a full store until it has made room.
	defer (&attempt.DeadTrimmer{
		Client: h.Client, Prefix: h.Keys.Group(conf.Name).DeadLetters,
		MaxAge: conf.DeadMaxAge, MaxCount: int64(conf.DeadMaxCount),
		Buried: buriedAt, Log: conf.Log, Drop: hooks.Drop{Recipe: hooks.Topic, Name: h.Name, Group: conf.Name},
	}).Start(ctx)()
	bookmark := store.NewBookmark(conf.From)
	var joined *store.Topic
	var guarded *store.Topic // of joined; the same in each session, because the pointer identifies messages that hang
	return h.Loop(ctx, "join group "+conf.Name, func(t *store.Topic) error {
		from := conf.From
		switch {
		case joined == nil || joined == t:
		case joined.Epoch == t.Epoch: // deleted and created again before this member noticed
			return store.ErrNoTopic
		default:
			from = bookmark.Rewind()
		}
		conf.Expire(ctx, t)
		if err := create(ctx, t, conf.Name, from); err != nil {
			return err
		}
		if joined != t {
			joined = t
			guarded = t.Guarded()
		}
		defer conf.KeepTrimmed(ctx, t)()
		return presence.InSession(ctx, t.Client, conf.Session, func(ctx context.Context, s *client.Session) error {
			return newMember(shared, guarded, s).run(ctx)
		})
	})
}

// create creates a group with all its cursors, unless it exists.
func create(ctx context.Context, t *store.Topic, name string, from store.Start) error {
	keys := t.Keys.Group(name)
	res, err := t.Client.Get(ctx, keys.Name)
	if err != nil || len(res.KVs) > 0 {
		return err
	}
	ops, err := place(ctx, t, keys, from)
	if err == nil {
		_, err = t.Commit(ctx, client.OpTxn([]client.Compare{client.Missing(keys.Name)}, ops, nil))
	}
	return err
}

// Seek moves all cursors of a group, and creates it if necessary.
func Seek(ctx context.Context, t *store.Topic, name string, to store.Start) error {
	keys := t.Keys.Group(name)
	ops, err := place(ctx, t, keys, to)
	if err == nil {
		_, err = t.Commit(client.WithReserve(ctx), append(ops, client.OpPut(keys.Moved, []byte(to.String())))...)
	}
	return err
}

// place returns the operations that write a group's name and its cursors at a start position.
func place(ctx context.Context, t *store.Topic, keys store.GroupKeys, start store.Start) ([]client.Op, error) {
	p, err := t.Resolve(ctx, start)
	if err != nil {
		return nil, err
	}
	cur := p.Cursor()
	cur.Owner = uuid.New().String()
	cur.Succeeded = time.Now().UnixMilli()
	ops := []client.Op{client.OpPut(keys.Name, p.Placement().Encode())}
	for i := range t.Partitions {
		ops = append(ops, client.OpPut(keys.Cursor(i), cur.Encode()))
	}
	return ops, nil
}
