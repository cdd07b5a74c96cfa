package fence

import (
	"context"
	"sync"
)

// Gate remembers the newest token of each resource and rejects older ones. The zero Gate is ready to use and safe for
// concurrent use. It keeps one small entry for each resource until [Gate.Forget].
type Gate struct {
	mu        sync.Mutex // protects the map and the entries' fields, except turn
	resources map[string]*resource
}

// resource is one resource's high-water mark.
type resource struct {
	turn   chan struct{} // capacity 1: full while a write is under way
	newest Token         // protected by the gate's mu; raised only with the turn
	users  int           // protected by the gate's mu; callers that have a pointer to this
	forget bool          // protected by the gate's mu; Forget was called, and no token was recorded since
}

// Admit records the token for the resource, or returns a [*StaleError] if a newer one has been seen. The write that
// follows must reach the resource before Admit is called for it again; use [Gate.Do] to ensure that.
func (g *Gate) Admit(name string, t Token) error {
	return g.Do(name, t, func() error { return nil })
}

// Do admits the token and calls write, during which no other call for the resource is admitted. An older holder's write
// therefore cannot finish after a newer holder has been admitted. For a stale token Do returns a [*StaleError] without
// calling write. Otherwise it returns write's error, and the token counts as seen even if write fails.
//
// write must not call Admit, Do or Raise for the same resource: they would wait for it.
func (g *Gate) Do(name string, t Token, write func() error) error {
	return g.DoContext(context.Background(), name, t, write)
}

// DoContext is [Gate.Do] for a caller that can give up. If ctx ends before the earlier writes to the
// resource have returned, it returns ctx's error, does not record the token and does not call write.
func (g *Gate) DoContext(ctx context.Context, name string, t Token, write func() error) error {
	r := g.enter(name)
	defer g.leave(name, r)
	if err := g.check(name, r, t); err != nil {
		return err // a stale token stays stale, so it need not wait
	}
	select {
	case r.turn <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-r.turn }()
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := g.check(name, r, t); err != nil {
		return err
	}
	g.record(r, t)
	return write()
}

// check returns a *StaleError if the resource rejects the token now.
func (g *Gate) check(name string, r *resource, t Token) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if t == 0 || t < r.newest {
		return &StaleError{Resource: name, Token: t, Newest: r.newest}
	}
	return nil
}

// Raise makes the gate reject tokens below t for the resource, as if t had been admitted. It never lowers the newest
// token. Call it after a restart, with the token stored with the resource's data.
func (g *Gate) Raise(name string, t Token) {
	r := g.enter(name)
	defer g.leave(name, r)
	r.turn <- struct{}{}
	defer func() { <-r.turn }()
	g.record(r, t)
}

// record raises the resource's newest token, and cancels a Forget that has not taken effect. The caller has the turn.
func (g *Gate) record(r *resource, t Token) {
	g.mu.Lock()
	defer g.mu.Unlock()
	r.newest, r.forget = max(r.newest, t), false
}

// Forget drops the entry of a resource that no longer exists. If the name is used again, any token is admitted.
//
// Forget does not wait, and may be called from a write. While calls for the resource are in progress, older tokens are
// still rejected. A token that is admitted or raised after Forget is never forgotten by it.
func (g *Gate) Forget(name string) {
	r := g.enter(name)
	g.mu.Lock()
	r.forget = true
	g.mu.Unlock()
	g.leave(name, r)
}

func (g *Gate) enter(name string) *resource {
	g.mu.Lock()
	defer g.mu.Unlock()
	r := g.resources[name]
	if r == nil {
		r = &resource{turn: make(chan struct{}, 1)}
		if g.resources == nil {
			g.resources = make(map[string]*resource)
		}
		g.resources[name] = r
	}
	r.users++
	return r
}

// leave drops the entry once nobody uses it, if it is to be forgotten or says
// nothing.
func (g *Gate) leave(name string, r *resource) {
	g.mu.Lock()
	defer g.mu.Unlock()
	r.users--
	if r.users > 0 {
		return
	}
	if r.forget || r.newest == 0 {
		delete(g.resources, name)
	}
}
