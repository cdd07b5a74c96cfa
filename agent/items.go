package agent

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/listing"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	pageJobsDefault = 100
	pageJobsMax     = 1000
	// pageBytesMax limits the JSON of a page's jobs, unless it has only one.
	pageBytesMax = 1 << 20
)

// jobPage is the response to items.
type jobPage struct {
	Jobs []json.RawMessage `json:"jobs"`
	Next string            `json:"next,omitempty"`
}

// listItems responds with a page of the jobs that match. All pages of a listing are read at the revision of the first, so a job
// that moves meanwhile is listed once. If that revision is gone, the listing goes on at the present one.
func (a *Agent) listItems(r *request) error {
	filter, err := r.filter()
	if err != nil {
		return err
	}
	start, err := r.listPosition()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), a.client.RequestTimeout())
	defer cancel()
	page := jobPage{Jobs: []json.RawMessage{}}
	err = a.withExistingQueue(ctx, r, func(q *queue.Queue[[]byte]) error {
		err := page.read(ctx, q, filter, start)
		if isRevisionGone(err) {
			return page.read(ctx, q, filter, listing.Position{Cursor: start.Cursor})
		}
		return err
	})
	if err != nil && typeOf(err) != errNoJob {
		return err
	}
	return r.write(http.StatusOK, "application/json", encode(page))
}

func isRevisionGone(err error) bool {
	return errors.Is(err, client.ErrCompacted) || errors.Is(err, client.ErrFutureRevision)
}

// read fills an empty page with up to filter.Limit jobs. After an error the page is still empty. A search that is interrupted
// after it has advanced is no error, but a short page.
func (p *jobPage) read(ctx context.Context, q *queue.Queue[[]byte], filter queue.Filter, start listing.Position) error {
	limit := filter.Limit
	filter.Limit++ // one more job shows that the page is not the last
	filter.After = start.Cursor
	position := start
	size := 0
	for in, err := range q.Items(listing.With(ctx, &position), filter) {
		if err != nil && position.Cursor == start.Cursor {
			return err
		}
		if err != nil || len(p.Jobs) == limit {
			p.Next = formatListPosition(position)
			break
		}
		job := encode(statusOf(in))
		size += len(job)
		if size > pageBytesMax && len(p.Jobs) > 0 {
			p.Next = formatListPosition(position)
			break
		}
		p.Jobs = append(p.Jobs, job)
		position.Cursor = in.Cursor()
	}
	return nil
}

// filter returns the jobs that a listing selects, with the length of a page as the limit.
func (r *request) filter() (queue.Filter, error) {
	f := queue.Filter{
		State: queue.State(strings.ToLower(r.query.Get("state"))), Tenant: r.query.Get("tenant"), Unique: r.query.Get("key"),
		Group: r.query.Get("group"), Error: r.query.Get("error"), Limit: pageJobsDefault,
	}
	if until := r.query.Get("until"); until != "" && !timeRule.ok(until) { // enqueue's parameter of that name is no time
		return f, errInvalid.errorf("parameter until=%q must be %s", until, timeRule.text)
	}
	f.Since, _ = parseTime(r.query.Get("since")) // a missing one is zero
	f.Until, _ = parseTime(r.query.Get("until"))
	if r.query.Has("limit") {
		f.Limit = r.number("limit")
	}
	if f.Limit > pageJobsMax {
		return f, errInvalid.errorf("parameter limit=%d must be at most %d; the field next leads to further jobs", f.Limit, pageJobsMax)
	}
	return f, nil
}

// formatListPosition returns a text that needs no escaping in a URL.
func formatListPosition(p listing.Position) string {
	return base64.RawURLEncoding.EncodeToString(fmt.Appendf(nil, "%d %s", p.Revision, p.Cursor))
}

// listPosition returns the parameter after, or the start of a listing.
func (r *request) listPosition() (listing.Position, error) {
	if !r.query.Has("after") {
		return listing.Position{}, nil
	}
	after := r.query.Get("after")
	text, textErr := base64.RawURLEncoding.DecodeString(after)
	number, cursor, _ := strings.Cut(string(text), " ")
	revision, numberErr := strconv.ParseUint(number, 10, 63)
	if textErr != nil || numberErr != nil || cursor == "" {
		return listing.Position{}, errInvalid.errorf("parameter after=%.200q must be the field next of the previous page", after)
	}
	return listing.Position{Revision: int64(revision), Cursor: cursor}, nil
}
