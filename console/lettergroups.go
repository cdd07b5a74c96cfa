package console

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/internal/errpattern"
	"github.com/latchkey-go/latchkey/internal/traceback"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// letterGroupsPerPage keeps the list of dead letters near the top of the page.
const letterGroupsPerPage = 5

// letterRange names the letters of a group: those with an error, from one cursor of [queue.DeadLetters.Newest] to another.
// A job that dies later, also for a second time, has a greater cursor. So a range can lose letters, but never gains one.
type letterRange struct {
	Digest         string // of the error's pattern, which may be too long for a URL
	Newest, Oldest string
}

func errorDigest(letter queue.Info) string {
	return digest([]string{errpattern.Of(traceback.Strip(letter.LastError))})
}

// letterGroup is the dead letters whose errors differ only in numbers.
type letterGroup struct {
	letterRange
	Count int
	// These describe the newest letter.
	Job   queue.ID
	Error string // its start
	Died  time.Time
}

// letterCensus is the groups of a queue's newest dead letters.
type letterCensus struct {
	groups  []letterGroup // the largest first
	Counted int
	Partial bool // there are older letters
	Read    time.Time
}

// letterGroups is one page of a census.
type letterGroups struct {
	letterCensus
	listing[letterGroup]
}

// groupLetters returns the page of groups that r asks for. All tabs share the census, and a large one is used for longer.
func (v *visitor) groupLetters(ctx context.Context, q *rawQueue, r request) (letterGroups, error) {
	key := fmt.Sprintf("%d:%d:%s", r.epoch, q.Created(), q.Name())
	census, err := v.letterCensuses.Get(ctx, key, 0, func() (letterCensus, error) {
		ctx, cancel := context.WithTimeout(v.ctx, pageTimeout)
		defer cancel()
		return countLetters(ctx, q)
	})
	page := paginateBy(letterGroupsPerPage, r, census.groups, func(g letterGroup) string { return g.Error })
	return letterGroups{census, page}, err
}

// countLetters groups as many of the newest dead letters as one page of a search reads.
func countLetters(ctx context.Context, q *rawQueue) (letterCensus, error) {
	out := letterCensus{Read: time.Now()}
	budget := newReadBudget()
	positions := make(map[string]int) // in out.groups, by digest
	for letter, err := range q.Dead().Newest(ctx, "") {
		if err != nil {
			return letterCensus{}, err
		}
		if budget.exhausted() {
			out.Partial = true
			break
		}
		budget.spend(sizeOf(letter))
		key := errorDigest(letter)
		if _, known := positions[key]; !known {
			positions[key] = len(out.groups)
			out.groups = append(out.groups, letterGroup{
				letterRange: letterRange{Digest: key, Newest: letter.Cursor()},
				Job:         letter.ID, Error: shortError(letter.LastError), Died: letter.Died,
			})
		}
		group := &out.groups[positions[key]]
		group.Oldest = letter.Cursor()
		group.Count++
		out.Counted++
	}
	slices.SortStableFunc(out.groups, func(a, b letterGroup) int { return cmp.Compare(b.Count, a.Count) })
	return out, nil
}

// rangeContents is what is left in a letterRange.
type rangeContents struct {
	ids      []queue.ID
	example  string // the start of the newest letter's error
	hasBatch bool   // some belong to a batch
}

func (lr letterRange) read(ctx context.Context, q *rawQueue) (rangeContents, error) {
	var out rangeContents
	for letter, err := range q.Dead().Newest(ctx, "") {
		if err != nil {
			return rangeContents{}, err
		}
		if letter.Cursor() < lr.Oldest {
			break
		}
		if letter.Cursor() > lr.Newest || errorDigest(letter) != lr.Digest {
			continue
		}
		out.ids = append(out.ids, letter.ID)
		out.example = cmp.Or(out.example, shortError(letter.LastError))
		out.hasBatch = out.hasBatch || wasAddedToBatch(letter)
	}
	return out, nil
}

// planRedriveGroup plans to redrive the letters that a page has counted in one group.
func planRedriveGroup(ctx context.Context, v *visitor, p url.Values) (plan, error) {
	lr := letterRange{Digest: p.Get("error"), Newest: p.Get("newest"), Oldest: p.Get("oldest")}
	if lr.Digest == "" || lr.Newest == "" || lr.Oldest == "" {
		return plan{}, fmt.Errorf("%w: nothing is selected; a group needs the parameters error, newest and oldest", errInput)
	}
	q, err := v.openQueue(ctx, p)
	if err != nil {
		return plan{}, err
	}
	letters, err := lr.read(ctx, q)
	if err != nil {
		return plan{}, err
	}
	if len(letters.ids) == 0 {
		return plan{}, fmt.Errorf("%w: the dead letters of this group are gone", errChanged)
	}
	what := redriveChange(func(ctx context.Context, _ []queue.ID) (int, error) {
		// One of the IDs may have been redriven since the question, and have died of another error.
		left, err := lr.read(ctx, q)
		if err != nil || len(left.ids) == 0 {
			return 0, err
		}
		return q.Dead().Redrive(ctx, left.ids...)
	})
	what.of = "queue " + q.Name()
	if letters.hasBatch {
		what.effect += batchLettersWarning
	}
	out := chosen[queue.ID]{rows: letters.ids, all: true}.plan(what)
	out.quotation = " They have no error."
	if letters.example != "" {
		out.quotation = " Their errors are like “" + letters.example + "”."
	}
	return out, nil
}
