package lock

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/leasedkey"
)

const (
	// pageFirst keys are read to find the holder; if all of them are nested,
	// pageFactor times as many are.
	pageFirst  = 4
	pageFactor = 8
	// freeTries bounds the conditional creates of a try. They fail without the lock
	// being held if keys that do not block it keep changing below the name. The try
	// then creates its keys unconditionally, and deletes them if one is not first.
	freeTries = 4

	anyRevision = client.Revision(1<<63 - 1)
)

// queue is how a claim gets a lock, or several at once: it waits for the newest
// contender older than itself, in one queue after the other.
//
// It is the only key that a claim waits for: if its owner leaves without having
// had the lock, the claim looks again, and finds the one before it. So the end
// of one holder wakes one waiter. No key can ever become older than ours, so a
// queue in which there is none before us stays so.
type queue struct {
	claim  *leasedkey.Claim
	target *target
	since  sinceKeeper
	met    bool // other keys were below a name
}

// wait creates the keys and waits for all locks. For a lock that is usually free, it first
// tries a create that does not read the queue.
func (q *queue) wait(ctx context.Context) error {
	if !q.target.isSimple() {
		return leasedkey.Join(ctx, q.claim, q, q.target.readableMarks()...)
	}
	grants := grantsOf(q.claim.Key(0))
	if grants.expectFree() {
		if ours, err := q.claim.CreateAlone(ctx, q.target.names[0]+"/"); ours || err != nil {
			return err
		}
		q.met = true
	}
	err := leasedkey.Join(ctx, q.claim, q)
	grants.record(err == nil && !q.met)
	return err
}

// Reads reads the newest keys below each name, before our own if that is known,
// and then the marks of holders if they count.
func (q *queue) Reads(token client.Revision) []client.Op {
	ops := make([]client.Op, len(q.target.names))
	for i, name := range q.target.names {
		ops[i] = leasedkey.OpOlder(name+"/", token)
	}
	return append(ops, q.target.readMarks()...)
}

// Blocker returns the end of the first predecessor that is found; if there is
// none, that of a mark.
func (q *queue) Blocker(ctx context.Context, v leasedkey.View) (*leasedkey.Wait, error) {
	for i, name := range q.target.names {
		q.met = q.met || v.Results[i].Get.Count > 1
		older, err := leasedkey.Older(ctx, q.claim, name+"/", v, v.Results[i].Get)
		if err != nil {
			return nil, conflict(name, err)
		}
		if older != nil {
			q.since.waits()
			w := leasedkey.Deletion(older.Key)
			w.First = q.target.isSimple()
			w.Obstacle = contenderObstacle(older)
			if page := v.Results[i].Get; !page.More && page.KVs[len(page.KVs)-1].Key == older.Key {
				w.Obstacle = holderObstacle(older)
			}
			return w, nil
		}
	}
	left, err := q.target.foreignMark(ctx, v.Results[len(q.target.names):])
	if left == nil || err != nil {
		return nil, err
	}
	q.since.waits()
	w := leasedkey.Deletion(left.Key)
	w.Obstacle = textObstacle("the lock delay of the last holder has not ended")
	return w, nil
}

// seize creates the keys only if all locks are free. It returns nil when they
// are ours, and a HeldError when another contender holds one.
//
// A lock is free if there is no key below its name. Keys of nested names are
// in the way of that condition: if there are no others, the condition becomes
// that no key is newer than what was seen.
func (q *queue) seize(ctx context.Context) error {
	names := q.target.names
	free := make([]client.Compare, len(names))
	oldest := make([]client.Op, len(names))
	for i, name := range names {
		free[i] = client.CreateRevision(name+"/", client.Prefix()).Equal(0)
		oldest[i] = client.OpGet(name+"/", client.Prefix(), client.Ascending(client.ByCreateRevision), client.Limit(pageFirst))
	}
	unmarked := q.target.noMarks()
	for range freeTries {
		v, created, err := q.claim.Create(ctx, leasedkey.Entry{
			If: slices.Concat(free, unmarked), Else: append(oldest[:len(names):len(names)], q.target.readMarks()...),
		})
		if err != nil || created {
			return err
		}
		if ours, err := q.judge(ctx, v, free); ours || err != nil {
			return err
		}
		if unmarked, err = q.target.sameMarks(ctx, v.Results[len(names):]); err != nil {
			return err
		}
	}
	key, err := leasedkey.TryJoin(ctx, q.claim, q, q.target.readableMarks()...)
	if err != nil || key == "" {
		return err
	}
	if name, ok := strings.CutSuffix(key, layout.DelaySuffix); ok {
		return &HeldError{Name: name, Delayed: true}
	}
	return &HeldError{Name: key[:strings.LastIndexByte(key, '/')], Holder: Contender{Key: key}}
}

// judge returns true if all locks are ours, because an earlier attempt has taken
// them, and a HeldError if another contender holds one. If there is another try to
// be made, it says in free under which conditions.
func (q *queue) judge(ctx context.Context, v leasedkey.View, free []client.Compare) (bool, error) {
	ours := 0
	for i, name := range q.target.names {
		holder, err := q.oldest(ctx, name, v, v.Results[i].Get)
		switch {
		case errors.Is(err, client.ErrCompacted):
			// Nothing is known of the rest: begin again.
		case err != nil:
			return false, err
		case holder == nil:
			free[i] = client.CreateRevision(name+"/", client.Prefix()).Less(v.Revision + 1)
		case holder.Key == q.claim.Key(i) && v.Token != 0:
			ours++
		default:
			return false, &HeldError{Name: name, Holder: contenderOf(*holder)}
		}
	}
	return ours == len(q.target.names), nil
}

// oldest returns the first contender, given the keys below the lock's name,
// oldest first; nil when all keys are nested; client.ErrCompacted when not all
// of them could be read at that revision.
func (q *queue) oldest(ctx context.Context, name string, v leasedkey.View, page *client.GetResult) (*client.KV, error) {
	for limit := int64(pageFirst); ; {
		kv, err := leasedkey.FirstContender(ctx, q.claim, name+"/", page.KVs, leasedkey.View{Token: anyRevision, Revision: v.Revision})
		if err != nil || kv != nil || !page.More {
			return kv, conflict(name, err)
		}
		limit *= pageFactor
		page, err = q.claim.Get(ctx, name+"/", client.Prefix(), client.Ascending(client.ByCreateRevision),
			client.Limit(limit), client.AtRevision(v.Revision))
		if err != nil {
			return nil, err
		}
	}
}

// conflict makes an error for a lock of one for its key.
func conflict(name string, err error) error {
	var foreign *leasedkey.ForeignError
	if errors.As(err, &foreign) {
		return &ConflictError{Name: name, Key: foreign.Key, Recipe: foreign.Recipe}
	}
	return err
}
