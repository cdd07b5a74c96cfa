package console

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// A name can come to mean something else between the rendering of a page and a click on it. So a button has parameters
// that say what the page showed. A request without them acts on what has the name when the request arrives.
const (
	paramEpoch    = "epoch"    // of the client; revisions and tokens are comparable only within one
	paramIdentity = "identity" // the result of the action's target
	paramMembers  = "members"  // the digest of the holders or participants
)

// target is a kind of thing that an action changes, and that can be replaced under the same name.
type target struct {
	replaced string // says that it was
	// identity reads what tells the present one from every other one of that name.
	identity func(ctx context.Context, v *visitor, p url.Values) (int64, error)
}

var (
	queueTarget     = &target{"the queue was deleted and created again", queueIdentity}
	batchTarget     = &target{"the batch was deleted and created again", batchIdentity}
	groupTarget     = &target{"the group was deleted or replaced, or the topic was deleted and created again", groupIdentity}
	letterTarget    = &target{"this is a later dead letter of the same message", letterIdentity}
	candidateTarget = &target{"the candidate has left and joined again", candidateIdentity}
	instanceTarget  = &target{"the instance has registered again", instanceIdentity}
)

// checkEpoch returns an error if a request comes from a page of an earlier cluster.
func checkEpoch(p url.Values, epoch uint64) error {
	if p.Has(paramEpoch) && p.Get(paramEpoch) != strconv.FormatUint(epoch, 10) {
		return fmt.Errorf("%w: the cluster was restored or re-created since the page was shown; look at it again", errChanged)
	}
	return nil
}

// bind returns a planner that refuses another target than the page showed, and whose plans refuse another one than they were made for.
func (t *target) bind(next planner) planner {
	return func(ctx context.Context, v *visitor, p url.Values) (plan, error) {
		identity, err := t.identity(ctx, v, p)
		if err != nil {
			return plan{}, err
		}
		if p.Has(paramIdentity) && p.Get(paramIdentity) != strconv.FormatInt(identity, 10) {
			return plan{}, fmt.Errorf("%w: %s since the page was shown; look at it again", errChanged, t.replaced)
		}
		out, err := next(ctx, v, p)
		if err != nil || out.question == "" {
			return out, err
		}
		run := out.run
		out.run = func(ctx context.Context) (string, error) {
			now, err := t.identity(ctx, v, p)
			if err != nil {
				return "", err
			}
			if now != identity {
				return "", fmt.Errorf("%w: %s since the question was asked", errChanged, t.replaced)
			}
			return run(ctx)
		}
		return out, nil
	}
}

func queueIdentity(ctx context.Context, v *visitor, p url.Values) (int64, error) {
	q, err := v.openQueue(ctx, p)
	if err != nil {
		return 0, err
	}
	return int64(q.Created()), nil
}

func batchIdentity(ctx context.Context, v *visitor, p url.Values) (int64, error) {
	set, err := batch.OpenExisting(ctx, v.client, p.Get("name"))
	if err != nil {
		return 0, err
	}
	status, err := set.Status(ctx, p.Get("id"))
	return batchView{status}.Identity(), err
}

// groupIdentity is the revision at which the group was created. A group is deleted with its topic, so that covers both.
// For a missing group, which a seek creates, it is that of the topic.
func groupIdentity(ctx context.Context, v *visitor, p url.Values) (int64, error) {
	g, err := v.openGroup(ctx, p)
	if err != nil {
		return 0, err
	}
	lag, _, err := g.EstimateLag(ctx)
	if errors.Is(err, pubsub.ErrNoGroup) {
		created, err := v.topicCreated(ctx, p.Get("name"))
		return int64(created), err
	}
	return int64(lag.Created), err
}

func letterIdentity(ctx context.Context, v *visitor, p url.Values) (int64, error) {
	_, l, err := v.openLetter(ctx, p)
	if err != nil {
		return 0, err
	}
	return idOfLetter(l).died, nil
}

func candidateIdentity(ctx context.Context, v *visitor, p url.Values) (int64, error) {
	candidates, err := election.New[[]byte](v.client, p.Get("name")).Candidates(ctx)
	if err != nil {
		return 0, err
	}
	i := slices.IndexFunc(candidates, func(c election.Candidate) bool { return !c.Leads && c.ID == p.Get("to") })
	if i < 0 {
		return 0, fmt.Errorf("%w: %q is not on standby", election.ErrNoCandidate, shorten(p.Get("to")))
	}
	return int64(candidates[i].Term), nil
}

func instanceIdentity(ctx context.Context, v *visitor, p url.Values) (int64, error) {
	res, err := v.client.Get(ctx, p.Get("name")+"/"+p.Get("id"), client.KeysOnly())
	if err != nil {
		return 0, err
	}
	if len(res.KVs) == 0 {
		return 0, discovery.ErrNoInstance
	}
	return int64(res.KVs[0].CreateRevision), nil
}

// digest returns a short text that differs for another set of members.
func digest(members []string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", slices.Sorted(slices.Values(members))))
	return fmt.Sprintf("%x", sum[:8])
}
