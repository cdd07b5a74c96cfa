package service

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"uuid"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/presence"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

const (
	// concurrency limits the handlers of one Serve that run at once, over all its sessions.
	concurrency = 64
	// drainTimeout is how long the handlers of a server that leaves may continue. It is that of a queue's worker.
	drainTimeout = 20 * time.Second
	// longWait is the wait for a slot that is logged.
	longWait = 5 * time.Second
	// answerBytesMax limits an answer as it is stored: members accept requests of 1.5 MiB.
	answerBytesMax = 1400 << 10
)

var reporter = &report.Recipe{Name: hooks.Service}

// Config configures Serve.
type Config struct {
	Client *client.Client
	Name   string
	// Handle returns the response to a request. It may panic.
	Handle func(ctx context.Context, request []byte) ([]byte, error)
}

// Serve answers requests, in one session after the other, until ctx ends or an error is permanent.
func Serve(ctx context.Context, conf Config) error {
	subject := reporter.For(conf.Client, conf.Name)
	pool := attempt.NewPool(attempt.Config{
		Size: concurrency, ErrTimeout: store.ErrTimeout, Log: subject.Log, Hooks: conf.Client.Hooks(), Activity: hooks.Activity{Recipe: hooks.Service, Name: conf.Name},
	})
	trouble := func(err error) { subject.Trouble("server was interrupted; retrying", err) }
	return retry.Loop(ctx, trouble, func() error {
		return presence.InSession(ctx, conf.Client, nil, func(ctx context.Context, session *client.Session) error {
			s := &server{Config: conf, keys: KeysOf(conf.Name), subject: subject, pool: pool, id: uuid.New().String(), session: session, running: make(map[string]bool)}
			return s.run(ctx)
		})
	})
}

// server is one Serve in one session.
type server struct {
	Config
	keys    Keys
	subject report.Subject
	pool    *attempt.Pool
	id      string
	session *client.Session
	calls   sync.WaitGroup
	warned  atomic.Bool // that there is no free slot

	mu      sync.Mutex      // protects running, and orders a handler's start against leave
	running map[string]bool // ids of the calls that are started and not answered
}

// run registers the server and starts the calls that are assigned to it. It always ends with an error.
func (s *server) run(ctx context.Context) error {
	handling, interrupt := ctxjoin.WithCancelCause(context.WithoutCancel(ctx), s.session.Context())
	join := &presence.Join{Session: s.session, Key: s.keys.server(s.id), Fence: s.keys.left(s.id)}
	ctx, stop := context.WithCancel(ctx)
	defer func() {
		stop()
		s.leave(join, func() { interrupt(context.Cause(ctx)) })
	}()
	value, _ := json.Marshal(map[string]string{"process": presence.Process()}) // strings always encode
	if err := join.Put(ctx, s.Client.Txn(), value); err != nil {
		return err
	}
	taken := make(map[string]bool) // keys of the calls that have a goroutine
	return presence.Follow(ctx, s.Client, s.session, join.Key, s.keys.call(""), s.keys.end(), func(kvs map[string]client.KV) {
		maps.DeleteFunc(taken, func(key string, _ bool) bool { return kvs[key].Key == "" })
		for _, call := range s.keys.assigned(kvs, s.id, taken) {
			taken[call.Key] = true
			s.calls.Go(func() { s.serve(ctx, handling, call) })
		}
	})
}

// assigned returns the calls that a server should start, except those that it has taken.
func (k Keys) assigned(kvs map[string]client.KV, server string, taken map[string]bool) []client.KV {
	var servers, calls []client.KV
	var draining []string
	legacy := false
	for key, kv := range kvs {
		switch {
		case strings.HasPrefix(key, k.server("")):
			servers, legacy = append(servers, kv), legacy || !json.Valid(kv.Value)
		case strings.HasPrefix(key, k.running("")):
			draining = append(draining, strings.Fields(string(kv.Value))...)
		case strings.HasPrefix(key, k.call("")) && !taken[key]:
			calls = append(calls, kv)
		}
	}
	slices.SortFunc(servers, func(a, b client.KV) int { return cmp.Compare(a.CreateRevision, b.CreateRevision) })
	return slices.DeleteFunc(calls, func(call client.KV) bool {
		var candidates []string
		for i, kv := range servers {
			if i == 0 || legacy || kv.CreateRevision < call.CreateRevision {
				candidates = append(candidates, strings.TrimPrefix(kv.Key, k.server("")))
			}
		}
		id := strings.TrimPrefix(call.Key, k.call(""))
		return presence.ByHash(candidates, id) != server || slices.Contains(draining, id)
	})
}

// serve waits for a slot and answers a call, unless it is withdrawn or answered by then, or ctx has ended.
func (s *server) serve(ctx, handling context.Context, call client.KV) {
	slot := s.acquire(ctx)
	if slot == nil {
		return
	}
	defer slot.Release()
	id, pending := strings.TrimPrefix(call.Key, s.keys.call("")), client.CreateRevision(call.Key).Equal(call.CreateRevision)
	// Repeating the answer is safe, since its first commit deletes the call.
	ifPending := func(ctx context.Context, ops ...client.Op) (ok bool) {
		err := retry.Loop(ctx, s.unanswered, func() error {
			res, err := s.Client.Txn().If(pending).Then(ops...).Commit(ctx)
			ok = err == nil && res.Succeeded
			return err
		})
		if err != nil && ctx.Err() == nil {
			s.unanswered(err)
		}
		return ok
	}
	if !ifPending(ctx, client.OpGet(call.Key, client.CountOnly())) || !s.start(ctx, id) {
		return
	}
	if answer := s.answer(handling, slot, call); handling.Err() == nil { // otherwise another server answers
		ifPending(handling, client.OpDelete(call.Key), client.OpPut(s.keys.answer(id), answer, client.WithLease(call.Lease)))
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.running, id)
	}
}

func (s *server) unanswered(err error) { s.subject.Trouble("cannot answer a request", err) }

// acquire waits for a slot. It warns when a call waits for long, and not again until one has not.
func (s *server) acquire(ctx context.Context) *attempt.Slot {
	warning := time.AfterFunc(longWait, func() {
		if !s.warned.Swap(true) {
			s.subject.Log.Warn("server has no free slot, and its requests wait; limit the time of its handlers", "slots", concurrency)
		}
	})
	slot := s.pool.Acquire(ctx)
	if warning.Stop() {
		s.warned.Store(false)
	}
	return slot
}

// start records that a call's handler starts. It returns false if ctx has ended, since leave would not list the call.
func (s *server) start(ctx context.Context, id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if ctx.Err() != nil {
		return false
	}
	s.running[id] = true
	return true
}

// answer calls the handler and returns the value of the answer's key.
func (s *server) answer(ctx context.Context, slot *attempt.Slot, call client.KV) []byte {
	var a Answer
	var response []byte // an abandoned handler may still write it
	message := hooks.Message{ID: call.Key, Sent: time.Now(), Attempt: 1}
	ctx, span := reporter.Begin(ctx, s.Client, hooks.Activity{Kind: hooks.Process, Name: s.Name, Messages: []hooks.Message{message}})
	err := slot.Call(ctx, attempt.Call{ID: call.Key, Session: s.session, Handler: func(ctx context.Context) (err error) {
		response, err = s.Handle(ctx, call.Value)
		return err
	}})
	s.report(ctx, report.Attempt{Span: span, ID: call.Key, Number: 1, Err: err})
	if panicked, ok := errors.AsType[*callback.PanicError](err); ok {
		a.Error = fmt.Sprintf("handler panicked: %v", panicked.Value)
	} else if err != nil {
		a.Error = cmp.Or(err.Error(), "handler returned an error with no message")
	} else {
		a.Value = response
	}
	value, _ := json.Marshal(a) // bytes and a string always encode
	if len(value) > answerBytesMax {
		value, _ = json.Marshal(Answer{Error: fmt.Sprintf("response is %d bytes as stored; the limit is %d", len(value), answerBytesMax)})
	}
	return value
}

// report reports the end of a handler whose context was ctx.
func (s *server) report(ctx context.Context, a report.Attempt) {
	a.Interruption = context.Cause(ctx)
	switch {
	case errors.Is(a.Interruption, client.ErrSessionLost):
		a.Outcome = hooks.Lost
	case a.Err == nil:
		a.Outcome = hooks.OK
	case a.Interruption != nil:
		a.Outcome = hooks.Returned
	default:
		a.Outcome = hooks.Failed
	}
	report.Requests.Ended(s.subject.Log, a)
}

// leave hands the calls that are not started to the other servers, and drains the rest.
func (s *server) leave(join *presence.Join, interrupt func()) {
	key, list := join.Key, s.keys.running(s.id)
	s.mu.Lock()
	running := strings.Join(slices.Collect(maps.Keys(s.running)), " ")
	s.mu.Unlock()
	if running != "" { // the condition keeps a late commit from creating the list again
		replace := []client.Op{client.OpDelete(key), client.OpPut(list, []byte(running), client.WithLease(s.session.ID()))}
		presence.CleanUp(s.Client, s.session, client.OpTxn([]client.Compare{client.Exists(key)}, replace, nil))
	}
	defer interrupt()
	defer time.AfterFunc(drainTimeout, interrupt).Stop()
	s.calls.Wait()
	<-join.CleanUp(s.Client, append(join.Undo(), client.OpDelete(list))...)
}
