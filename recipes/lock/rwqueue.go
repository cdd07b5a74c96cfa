package lock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/leasedkey"
)

// errPositionUnknown means that compaction hides whether a reader held the lock at the revision of an upgrade. The reader
// deletes its key, which the upgrade may be waiting for, and queues again.
var errPositionUnknown = errors.New("position in the queue is unknown")

// errNested refuses a call that would wait while its context holds the lock.
var errNested = fmt.Errorf("%w; to share RLock or Lock, pass WithReentrant to both calls; "+
	"to write after reading, use ULock and Upgrade", ErrWouldDeadlock)

// rwQueue is how a claim gets a read-write lock: it waits for the newest contender
// older than itself that it excludes, until there is none. So the end of one writer
// wakes all readers behind him, which is meant, and one writer.
type rwQueue struct {
	lock  *RWLock
	claim *leasedkey.Claim
	mode  Mode
	again bool // the caller has the lock already, and must not wait
}

// parts returns the prefixes under which there may be a key to wait for.
func (l *RWLock) parts(m Mode) []string {
	write := l.Name() + layout.WritersDir
	if m.alone() {
		return []string{l.Name() + layout.ReadersDir, write}
	}
	return []string{write} // also those who wrote and now read, and the upgradeable
}

// Reads reads the newest contenders, before our own if that is known, and, once,
// whether another recipe uses the name.
func (q *rwQueue) Reads(token client.Revision) []client.Op {
	var ops []client.Op
	for _, part := range q.lock.parts(q.mode) {
		ops = append(ops, client.OpGet(part, newest(token, pageFirst+1)...))
	}
	if token == 0 {
		ops = append(ops, q.lock.readStrangers())
	}
	return ops
}

// newest is before, with a limit.
func newest(token client.Revision, limit int64) []client.GetOption {
	return append(before(token), client.Limit(limit))
}

// Blocker returns the wait for the one that blocks us, to leave or to let us in.
func (q *rwQueue) Blocker(ctx context.Context, v leasedkey.View) (*leasedkey.Wait, error) {
	if n := len(q.lock.parts(q.mode)); len(v.Results) > n {
		if err := q.lock.strangers(ctx, v.Results[n].Get, v.Revision); err != nil {
			return nil, err
		}
	}
	b, err := q.blocker(ctx, v)
	if err != nil || b == nil {
		return nil, err
	}
	if b.mode == ModeUpgraded && !b.broken && q.mode == ModeRead && v.Token < b.changed {
		if has, err := q.hadIt(ctx, *b); err != nil || has {
			return nil, err
		}
	}
	if q.again {
		return nil, errNested
	}
	return &leasedkey.Wait{Key: b.key, Obstacle: contenderObstacle(b.stored)}, nil
}

// blocker returns the newest contender that we have to wait for, nil if there is
// none.
func (q *rwQueue) blocker(ctx context.Context, v leasedkey.View) (*rwKey, error) {
	var found *rwKey
	for i, part := range q.lock.parts(q.mode) {
		p, err := q.blockerIn(ctx, part, v, v.Results[i].Get)
		if err != nil {
			return nil, err
		}
		if p != nil && (found == nil || p.created > found.created) {
			found = p
		}
	}
	return found, nil
}

// blockerIn looks for one in the page, which has the newest keys of a part, and
// if those do not block us, in larger pages of the same revision.
func (q *rwQueue) blockerIn(ctx context.Context, part string, v leasedkey.View, page *client.GetResult) (*rwKey, error) {
	for limit := int64(pageFirst); ; {
		older, err := q.lock.rwKeys(page.KVs, v.Token)
		if err != nil {
			return nil, err
		}
		if p, ok := blocker(q.mode, older); ok {
			return &p, nil
		}
		if !page.More {
			return nil, nil
		}
		limit *= pageFactor
		if page, err = q.claim.Get(ctx, part, append(newest(v.Token, limit), client.AtRevision(v.Revision))...); err != nil {
			return nil, err
		}
	}
}

// hadIt says whether we had the lock when u became exclusive. Then u waits for us,
// though we have not noticed before that the writer between it and us had left.
func (q *rwQueue) hadIt(ctx context.Context, u rwKey) (bool, error) {
	res, err := q.claim.Get(ctx, q.lock.parts(ModeRead)[0], client.Prefix(), client.AtRevision(u.changed))
	if errors.Is(err, client.ErrCompacted) {
		return false, errPositionUnknown
	}
	if err != nil {
		return false, err
	}
	me := rwKey{key: q.claim.Key(0), mode: ModeRead, created: q.claim.Token()}
	all, _ := q.lock.rwKeys(res.KVs, anyRevision) // data blocks no contender
	return slices.ContainsFunc(sharers(u, append(all, me)), func(p rwKey) bool { return p.key == me.key }), nil
}

// seize creates the key only if that is all there is to it. The conditions are
// first that there are no keys that may block us, and then, if those that there
// are do not, that nothing has been written among them since.
func (q *rwQueue) seize(ctx context.Context) error {
	parts := q.lock.parts(q.mode)
	free := make([]client.Compare, len(parts))
	for i, part := range parts {
		free[i] = client.Missing(part, client.Prefix())
	}
	for range freeTries {
		v, created, err := q.claim.Create(ctx, leasedkey.Entry{
			If: free, Then: []client.Op{q.lock.readStrangers()}, Else: q.Reads(0),
		})
		if err != nil {
			return err
		}
		if err := q.lock.strangers(ctx, v.Results[len(v.Results)-1].Get, v.Revision); err != nil {
			return err
		}
		if created || v.Token != 0 { // now, or by an earlier attempt
			return nil
		}
		v.Token = anyRevision
		switch b, err := q.blocker(ctx, v); {
		case errors.Is(err, client.ErrCompacted):
			// Nothing is known of the rest: begin again.
		case err != nil:
			return err
		case b != nil && q.again:
			return errNested
		case b != nil:
			holder := contenderOf(*b.stored)
			holder.Mode = b.mode
			return &HeldError{Name: q.lock.Name(), Holder: holder}
		default:
			for i, part := range parts {
				free[i] = client.ModRevision(part, client.Prefix()).Less(v.Revision + 1)
			}
		}
	}
	key, err := leasedkey.TryJoin(ctx, q.claim, q)
	if err != nil || key == "" {
		return err
	}
	return &HeldError{Name: q.lock.Name(), Holder: Contender{Key: key}}
}

// rwKeys returns what the keys are as contenders, the newest first, of those that
// were created before the limit. If one of these is data, it returns the others
// and a [*ConflictError].
func (l *RWLock) rwKeys(kvs []client.KV, limit client.Revision) (out []rwKey, conflict error) {
	for _, kv := range kvs {
		if kv.CreateRevision >= limit {
			continue
		}
		if p, ok, err := l.rwKeyOf(kv); ok {
			out = append(out, p)
		} else if err != nil {
			conflict = err
		}
	}
	slices.SortFunc(out, func(a, b rwKey) int { return int(b.created - a.created) })
	return out, conflict
}

// rwKeyOf judges a key below "<name>/read/" or "<name>/write/". Clients of etcd's
// recipe leave the value empty. Nested names have a further "/", or are helper
// keys. Any other key without a lease is a conflict.
func (l *RWLock) rwKeyOf(kv client.KV) (rwKey, bool, error) {
	part, id, _ := strings.Cut(strings.TrimPrefix(kv.Key, l.prefix()), "/")
	switch {
	case strings.Contains(id, "/"), layout.IsHelperKey(id):
		return rwKey{}, false, nil
	case kv.Lease == 0:
		return rwKey{}, false, &ConflictError{Name: l.Name(), Key: kv.Key, Recipe: layout.Unknown}
	}
	p := rwKey{key: kv.Key, mode: ModeWrite, created: kv.CreateRevision, changed: kv.ModRevision, stored: &kv}
	if part == layout.ReadSegment {
		p.mode = ModeRead
	}
	r := recordOf(kv)
	p.broken = r.Broken.By != ""
	if m := slices.Index(modeNames[:], r.Mode); m >= 0 {
		p.mode = Mode(m)
	}
	return p, true, nil
}

// readStrangers reads the first keys that a mutex, an election or a semaphore of
// this name would have: a hexadecimal number and nothing below it.
func (l *RWLock) readStrangers() client.Op {
	return client.OpGet(l.prefix()+"0", client.Range(l.prefix()+"g"), client.KeysOnly(), client.Limit(pageFirst))
}

// strangers returns an error if there is one among the keys, which were read at rev.
func (l *RWLock) strangers(ctx context.Context, res *client.GetResult, rev client.Revision) error {
	for _, kv := range res.KVs {
		k, recipe := leasedkey.Classify(strings.TrimPrefix(kv.Key, l.prefix()))
		if k != leasedkey.Contender && recipe != layout.Semaphore {
			continue
		}
		k, recipe, err := leasedkey.JudgeKeysOnly(ctx, l.target.client, l.prefix(), kv, rev)
		if err != nil {
			return err
		}
		if k == leasedkey.Contender {
			recipe = "lock"
		}
		return &ConflictError{Name: l.Name(), Key: kv.Key, Recipe: recipe}
	}
	return nil
}
