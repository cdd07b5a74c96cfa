package service

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"
	"uuid"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/internal/keyrange"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/internal/shared"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/presence"
)

const (
	// answeredMax limits the answers that one transaction deletes.
	answeredMax = 32
	// withdrawTimeout is how long Call waits for the deletion of its request.
	withdrawTimeout = time.Second
	// fenceTTL is how long a request that was withdrawn while it was in transit is refused.
	fenceTTL = time.Minute
)

// ErrNoServer is exported and documented by package pubsub.
var ErrNoServer = errors.New("service has no server")

// Keys is the common prefix of a service's keys.
type Keys string

// KeysOf returns the keys of a service.
func KeysOf(name string) Keys { return Keys(layout.ServicePrefix(name)) }

// The keys from calls up to the servers' are one range without the answers, which servers watch.
func (k Keys) answer(id string) string  { return string(k) + "answer/" + id }
func (k Keys) call(id string) string    { return string(k) + layout.ServiceCalls + id }
func (k Keys) left(id string) string    { return string(k) + "left/" + id }
func (k Keys) running(id string) string { return string(k) + "running/" + id }
func (k Keys) server(id string) string  { return string(k) + "server/" + id }
func (k Keys) end() string              { return keyrange.PrefixEnd(k.server("")) }

// Answer is a response, or the text of the handler's error, as it is stored.
type Answer struct {
	Value []byte `json:"value,omitempty"`
	Error string `json:"error,omitempty"`
}

// Caller sends requests to a service. It is safe for concurrent use.
type Caller struct {
	Client *client.Client
	Keys   Keys
}

// answered has the keys of the answers that a client has read from a service. They are deleted with a later request, or
// when none has come for a while.
type answered struct {
	mu   sync.Mutex // protects keys
	keys []string
}

func (a *answered) add(keys ...string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.keys = append(a.keys, keys...)
}

// take removes as many keys as one transaction deletes.
func (a *answered) take() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	n := min(len(a.keys), answeredMax)
	taken := a.keys[:n]
	a.keys = a.keys[n:]
	return taken
}

// deleteAnswered deletes the answers that no request has. After an error they end with the session.
func (c *Caller) deleteAnswered(ctx context.Context, a *answered) {
	for keys := a.take(); len(keys) > 0; keys = a.take() {
		if _, err := c.Client.Txn().Then(deletes(keys)...).Commit(ctx); err != nil {
			return
		}
	}
}

func deletes(keys []string) (ops []client.Op) {
	for _, key := range keys {
		ops = append(ops, client.OpDelete(key))
	}
	return ops
}

// Call stores a request and waits for its answer. After an error the request is withdrawn.
func (c *Caller) Call(ctx context.Context, request []byte) (a Answer, _ error) {
	session, err := c.Client.Session(ctx)
	if err != nil {
		return a, err
	}
	read, release := shared.NewRef(c.Client, c.Keys, shared.Config[answered]{Free: c.deleteAnswered}).Hold()
	defer release()
	id := uuid.New().String()
	if err := c.send(ctx, session, read, id, request); err != nil {
		return a, err
	}
	// The request's key ends with the session, and then no answer comes.
	waiting, cancel := ctxjoin.WithCancelCause(ctx, session.Context())
	defer cancel(nil)
	for kv, err := range follow.Key(waiting, c.Client, c.Keys.answer(id), nil) {
		if err != nil {
			c.withdraw(ctx, session, id, false)
			return a, cmp.Or(session.Err(), err)
		}
		if kv != nil {
			read.add(kv.Key)
			if err := json.Unmarshal(kv.Value, &a); err != nil {
				return a, fmt.Errorf("read response: %w", err)
			}
			break
		}
	}
	return a, nil
}

// send stores a request if the service has a server.
func (c *Caller) send(ctx context.Context, session *client.Session, read *answered, id string, request []byte) error {
	old := read.take()
	res, err := c.Client.Txn().
		If(client.CreateRevision(c.Keys.server(""), client.Prefix()).Greater(0), client.Missing(c.Keys.answer(id))).
		Then(client.OpPut(c.Keys.call(id), request, client.WithLease(session.ID()))).
		Then(deletes(old)...).Commit(ctx)
	if err == nil && res.Succeeded {
		return nil
	}
	read.add(old...)
	switch {
	case errors.Is(err, client.ErrUncertain):
		c.withdraw(ctx, session, id, true)
	case errors.Is(err, client.ErrTooLarge):
		return fmt.Errorf("%d bytes; the limit is the server's --max-request-bytes, 1.5 MiB by default: %w", len(request), err)
	}
	return cmp.Or(err, ErrNoServer)
}

// withdraw deletes a request. If it may still be in transit, an empty answer makes its condition fail. During an outage
// the deletion continues in the background.
func (c *Caller) withdraw(ctx context.Context, session *client.Session, id string, inTransit bool) {
	ctx, cancel := context.WithTimeout(client.WithReserve(context.WithoutCancel(ctx)), withdrawTimeout)
	defer cancel()
	ops := []client.Op{client.OpDelete(c.Keys.call(id)), client.OpDelete(c.Keys.answer(id))}
	if inTransit {
		ops[1] = client.OpPut(c.Keys.answer(id), nil, client.WithLease(session.ID()))
		if lease, err := c.Client.Grant(ctx, fenceTTL); err == nil {
			fence := client.OpPut(c.Keys.answer(id), nil, client.WithLease(lease.ID))
			if _, err := c.Client.Txn().Then(ops[0], fence).Commit(ctx); err == nil {
				return
			}
		}
	}
	if _, err := c.Client.Txn().Then(ops...).Commit(ctx); err != nil {
		presence.CleanUp(c.Client, session, ops...)
	}
}
