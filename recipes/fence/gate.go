package fence

import "sync"

// Gate remembers the newest token of each resource and rejects older ones. The zero Gate is ready to use and safe for
// concurrent use. It keeps one small entry for each resource until [Gate.Forget].
type Gate struct {
	mu        sync.Mutex // protects the map and each entry's users
	resources map[string]*resource
}

// resource is one resource's high-water mark.
type resource struct {
	mu     sync.Mutex // held while a write is under way
	newest Token      // changed with both this mu and the gate's, so either allows a read
	users  int        // protected by the gate's mu; callers that have a pointer to this
	forget bool       // protected by the gate's mu; Forget was called, and no token was recorded since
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
	r := g.enter(name)
	defer g.leave(name, r)
	r.mu.Lock()
	defer r.mu.Unlock()
	if t == 0 || t < r.newest {
		return &StaleError{Resource: name, Token: t, Newest: r.newest}
	}
	g.record(r, t)
	return write()
}

// Raise makes the gate reject tokens below t for the resource, as if t had been admitted. It never lowers the newest
// token. Call it after a restart, with the token stored with the resource's data.
func (g *Gate) Raise(name string, t Token) {
	r := g.enter(name)
	defer g.leave(name, r)
	r.mu.Lock()
	defer r.mu.Unlock()
	g.record(r, t)
}

// record raises the resource's newest token, and cancels a Forget that has not taken effect. The caller holds r.mu.
func (g *Gate) record(r *resource, t Token) {
	g.mu.Lock()
	defer g.mu.Unlock()
	r.newest, r.forget = max(r.newest, t), false
}

// Newest returns the newest token that the resource has seen, or zero. It does not wait, and may be called from a write.
func (g *Gate) Newest(name string) Token {
	g.mu.Lock()
	defer g.mu.Unlock()
	if r := g.resources[name]; r != nil {
		return r.newest
	}
	return 0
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
		r = &resource{}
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
