package conn

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// standing is what a check has concluded about a connection.
type standing uint8

const (
	undecided   standing = iota
	identified           // it has the client's cluster id, but no leader to show its history
	confirmed            // it leads to the client's cluster
	uncheckable          // the server does not support the check
	excluded             // it leads to another cluster, or must not be used without proof
)

// verdict is the result of an endpoint's last check. It is immutable.
type verdict struct {
	clusterID
	generation uint64
	standing   standing
	reason     string // why it is excluded
	proxied    bool
	etcdProxy  bool
	at         time.Time

	// What earlier checks in this epoch have shown.
	wasConfirmed bool     // it has led to the client's cluster
	needsProof   bool     // it has led to another history with the same id since then
	foreign      sighting // of that history, the latest
}

// sighting is a position, and the connection on which it was read.
type sighting struct {
	position
	generation uint64
}

// replacedBy reports whether o, which continues the known history, shows that the history of s is no longer behind its
// endpoint. Either o cannot follow s, or s could not follow the known position and another server has responded since.
func (s sighting) replacedBy(o observation, known knowledge) bool {
	if discontinuity(s.position, 0, o.position) != "" {
		return true
	}
	sameServer := s.generation == o.generation && !o.proxied
	return !sameServer && (s.revision == 0 || discontinuity(known.position, known.seen, s.position) != "")
}

var noVerdict verdict

// admits reports whether a request may be sent, given whether it requires a leader.
func (v *verdict) admits(leader bool) bool {
	return v.standing == confirmed || v.standing == uncheckable || v.standing == identified && !leader
}

// knowledge is what the client knew of its cluster before an observation began.
type knowledge struct {
	position
	seen     int64
	version  uint64
	replaced bool
}

// established reports whether the client has a history to stay with.
func (k knowledge) established() bool { return k.revision > 0 || k.seen > 0 }

// identity decides which endpoints lead to the client's cluster, and when the client moves to another one. The package
// comment has the rules.
type identity struct {
	pool      *Pool
	prober    prober
	pin       clusterID
	epoch     atomic.Uint64 // moves so far; written with mu held
	seen      atomic.Int64  // the highest revision in this epoch's responses
	first     atomic.Int64  // see Pool.FirstSeen
	seenMu    sync.Mutex    // held to write seen, so that a response of the old cluster cannot raise it after a move
	located   atomic.Bool   // an endpoint has been confirmed
	surveying chan struct{} // capacity 1: held during a survey

	mu         sync.Mutex // protects what follows
	last       position   // the most recent that a check has confirmed
	advertised []string   // at the last confirmation
	version    uint64     // increases when a cluster is chosen or the endpoints change, which voids checks in progress
	replaced   bool       // every endpoint was replaced, and none is confirmed yet
}

// Epoch returns how often the client has moved to another cluster.
func (p *Pool) Epoch() uint64 { return p.identity.epoch.Load() }

// Seen returns the highest revision in this epoch's responses.
func (p *Pool) Seen() int64 { return p.identity.seen.Load() }

// FirstSeen returns the first revision that Seen has returned, or 0.
func (p *Pool) FirstSeen() int64 { return p.identity.first.Load() }

// Saw records a revision from a response of ep, if that is known to be of the client's history.
func (p *Pool) Saw(ep *Endpoint, revision int64) {
	id := p.identity
	if revision <= id.seen.Load() {
		return
	}
	id.seenMu.Lock()
	defer id.seenMu.Unlock()
	v := ep.current()
	if (v.admits(true) || v.standing == identified && !id.located.Load()) && revision > id.seen.Load() {
		id.first.CompareAndSwap(0, revision)
		id.seen.Store(revision)
	}
}

// ClusterID returns the client's cluster as Config.ClusterID takes it, or "" if that is not known.
func (p *Pool) ClusterID() string {
	if known := p.identity.known(); known.id != 0 {
		return known.String()
	}
	return ""
}

// Check checks ep now, as the monitor does periodically.
func (p *Pool) Check(ctx context.Context, ep *Endpoint) error { return p.identity.check(ctx, ep, 0) }

func (id *identity) known() knowledge {
	id.mu.Lock()
	defer id.mu.Unlock()
	return knowledge{position: id.last, seen: id.seen.Load(), version: id.version, replaced: id.replaced}
}

func (id *identity) endpointsChangedLocked(anyKept bool) {
	id.version++
	id.advertised = nil
	id.replaced = id.replaced || !anyKept
}

// verify returns the generation of ep in which a request may be sent. If there is no verdict that admits the request, it
// checks the endpoint within limit, once for all callers that arrive together.
func (id *identity) verify(ctx context.Context, ep *Endpoint, leader bool, limit time.Duration) (uint64, error) {
	if v := ep.current(); v.admits(leader) {
		return v.generation, nil
	}
	ctx, cancel := within(ctx, limit)
	defer cancel()
	if err := acquire(ctx, ep.verifying); err != nil {
		return 0, err
	}
	defer func() { <-ep.verifying }()
	var patience time.Duration
	if !leader {
		patience = probeTimeout // the request does not depend on a quorum, so the check must not wait for one
	}
	for err := error(nil); ; err = id.check(ctx, ep, patience) {
		switch v := ep.current(); {
		case v.admits(leader):
			return v.generation, nil
		case v.standing == excluded || ep.retired.Load():
			return 0, status.Error(codes.Unavailable, cmp.Or(v.reason, "the endpoint was removed"))
		case id.prober.refused(err) && v == &noVerdict: // the check was overtaken by a new connection or new endpoints
		case id.prober.refused(err) && id.pin.id == 0 && !id.known().established():
			return ep.generation.Load(), nil // the request may need no user; otherwise its own error says more
		case err != nil:
			return 0, err
		}
	}
}

// check observes the member at ep and updates the verdict. It returns nil if the member belongs to the client's cluster
// and serves linearizable requests, or if the check was overtaken by a change and has no result.
func (id *identity) check(ctx context.Context, ep *Endpoint, patience time.Duration) error {
	known := id.known()
	o := id.prober.observe(ctx, ep, patience)
	var err error
	switch {
	case o.refusal != nil:
		id.checkRefused(ctx, known, o)
	case o.id == 0:
		return o.err
	case o.err != nil && ep.current().admits(false) && !known.differs(o.clusterID):
		return o.err // an election changes no verdict
	case !id.pin.allows(o.clusterID):
		id.exclude(known, o, fmt.Sprintf("belongs to cluster %v, but Config.ClusterID is %v", o.clusterID, id.pin))
	case !known.established():
		err = id.survey(ctx, known, o, "")
	default:
		err = id.checkIdentified(ctx, known, o)
	}
	if v := ep.verdict.Load(); v.standing == excluded {
		return status.Error(codes.Unavailable, v.reason)
	}
	return cmp.Or(o.err, err)
}

// checkIdentified confirms or excludes an endpoint of a client that has a cluster, or moves the client.
func (id *identity) checkIdentified(ctx context.Context, known knowledge, o observation) error {
	objection, err := id.examine(ctx, known, o)
	if err != nil {
		return err
	}
	if objection == "" {
		id.confirm(known, o)
		return nil
	}
	if !o.ep.fallback && id.pin.id == 0 && id.witness(o.ep) == nil {
		err = id.survey(ctx, known, o, objection)
	}
	id.exclude(known, o, "is not in the client's cluster: "+objection) // has no effect after a move
	return err
}

// examine returns why o is not known to be of the client's history, or "".
func (id *identity) examine(ctx context.Context, known knowledge, o observation) (objection string, err error) {
	if objection := discontinuity(known.position, known.seen, o.position); objection != "" || known.proves(o.clusterID) {
		return objection, nil
	}
	ep, before := o.ep, o.ep.verdict.Load()
	unproven := ""
	if ep.fallback || before.needsProof {
		unproven = "it has the same cluster id, but nothing proves that it has the same history"
	}
	switch {
	case o.err != nil:
		return unproven, nil
	case ep.current().standing == confirmed && ep == id.pool.InUse():
		return "", nil
	}
	if witness := id.witness(ep); witness != nil {
		w, same, ok := id.prober.interleave(ctx, o, witness)
		switch v := witness.current(); {
		case !ok || v.standing != confirmed || v.generation != w.generation: // the witness has lost its connection
		case discontinuity(known.position, known.seen, w.position) != "": // or its cluster
		case same:
			return "", nil
		default:
			return "it has the same cluster id as " + witness.name + ", but another history", nil
		}
	}
	if ep.current().standing == confirmed {
		return "", nil
	}
	// At a client's only endpoint, a missing lease would cause a move at once, and it has more likely been revoked.
	lease := id.pool.cfg.Lease()
	if unproven == "" && before.wasConfirmed && len(id.pool.Endpoints()) == 1 {
		return "", nil
	}
	// A pinned client never moves, and gets no new lease while it refuses every endpoint, so it cannot wait for proof.
	if id.pin.id != 0 && !ep.fallback && before.foreign.replacedBy(o, known) {
		unproven = ""
	}
	if lease == 0 {
		return unproven, nil
	}
	found, err := id.prober.hasLease(ctx, o, lease)
	switch {
	case id.prober.refused(err):
		return unproven, nil
	case err != nil || found:
		return "", err
	}
	return fmt.Sprintf("it has the same cluster id, but not the client's lease %x", lease), nil
}

// witness returns a connected and confirmed endpoint other than ep, by preference the one in use, or nil.
func (id *identity) witness(ep *Endpoint) *Endpoint {
	for _, other := range append([]*Endpoint{id.pool.InUse()}, id.pool.all()...) {
		if other != ep && other.connected() && other.current().standing == confirmed {
			return other
		}
	}
	return nil
}

// checkRefused handles a member that will not identify itself. Its refusal reaches the program only if it may be the
// client's own cluster that refuses.
func (id *identity) checkRefused(ctx context.Context, known knowledge, o observation) {
	ep, code := o.ep, status.Code(o.refusal)
	if ep.verified() {
		return
	}
	unsupported := code == codes.Unimplemented || code == codes.PermissionDenied
	if !unsupported && !ep.fallback && ep.current() == &noVerdict && id.witness(ep) == nil {
		_ = id.survey(ctx, known, o, "") // other endpoints may accept the credentials; if not, the refusal is the result
		known = id.known()
	}
	plausible := ep.verdict.Load().wasConfirmed && majorityConnected(id.pool.configuredEndpoints())
	stranger := known.id != 0 && known.established() && !known.replaced && !plausible
	switch {
	case ep.fallback || stranger || id.witness(ep) != nil:
		id.exclude(known, o, "does not say which cluster it belongs to: "+status.Convert(o.refusal).Message())
	case unsupported && id.pin.id == 0:
		id.decide(known, o, uncheckable, "")
	default:
		id.decide(known, o, undecided, "")
	}
}

// confirm records that o is of the client's history.
func (id *identity) confirm(known knowledge, o observation) { id.decide(known, o, o.accepted(), "") }

// exclude stops the use of o's endpoint until a later check confirms it.
func (id *identity) exclude(known knowledge, o observation, reason string) {
	id.decide(known, o, excluded, reason)
}

// accepted returns the standing of an observation of the client's cluster.
func (o observation) accepted() standing {
	if o.err != nil {
		return identified
	}
	return confirmed
}

// decide stores a verdict, unless the knowledge on which it rests is out of date.
func (id *identity) decide(known knowledge, o observation, s standing, reason string) {
	id.mu.Lock()
	defer id.mu.Unlock()
	if id.version == known.version {
		id.decideLocked(o, s, reason)
	}
}

func (id *identity) decideLocked(o observation, s standing, reason string) {
	ep, before := o.ep, o.ep.verdict.Load()
	if o.generation < before.generation || ep.retired.Load() {
		return
	}
	v := &verdict{
		clusterID: o.clusterID, generation: o.generation, standing: s, reason: reason, proxied: o.proxied, etcdProxy: o.etcdProxy, at: time.Now(),
		wasConfirmed: before.wasConfirmed, needsProof: before.needsProof, foreign: before.foreign,
	}
	switch s {
	case confirmed:
		v.wasConfirmed, v.needsProof = true, false
		v.foreign = sighting{}
		id.located.Store(true)
		id.last, id.advertised, id.replaced = id.last.advance(o.position), o.advertised, false
	case identified:
		id.last = id.last.advance(o.position)
	case excluded:
		sameID := o.id != 0 && !id.last.differs(o.clusterID)
		v.needsProof = v.needsProof || sameID
		if sameID && o.revision != 0 {
			v.foreign = sighting{position: o.position, generation: o.generation}
		}
	}
	ep.verdict.Store(v)
	switch {
	case s == excluded && before.standing != excluded:
		id.pool.cfg.Logger.Warn("not using an endpoint", "endpoint", ep.name, "reason", reason)
		id.pool.forgetToken(ep)
		if before.generation == o.generation && before.admits(false) {
			ep.reset() // ends the streams that were admitted on this connection
		}
	case s != excluded && (before.standing == excluded || ep.fallback):
		id.pool.announce()
	}
}
