package console

import (
	"context"
	"errors"
	"html/template"
	"io"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	// refreshEvery is how often an open page is rendered again.
	refreshEvery = time.Second
	pageTimeout  = 30 * time.Second
	pageSize     = 50
	// streamsMax is how many event streams one address keeps open. A browser has six
	// connections to a host; further tabs get one event per connection and reconnect.
	streamsMax = 3
)

var (
	errUnreachable = errors.New("the cluster is unreachable")
	errNotFound    = errors.New("not found")
	errInput       = errors.New("invalid input")
)

// page is one kind of page. Its template has the page's name.
type page struct {
	section string // the entry of the navigation that it belongs to
	load    loader
	static  bool // a form, which an update would disturb
	// onOpen, if set, is called when a visitor opens or reloads the page, and not for its updates.
	onOpen func(*visitor, request)
}

// loader reads what a page shows and renders it.
type loader func(ctx context.Context, v *visitor, r request) (template.HTML, error)

// request is the input of a page.
type request struct {
	url.Values
	Page     string
	ReadOnly bool
	epoch    uint64 // of the client, before the page was read
}

// With returns the link to the same page with some parameters changed.
func (r request) With(pairs ...string) string {
	query := url.Values{}
	for name := range r.Values {
		query.Set(name, r.Get(name))
	}
	return withQuery(r.Page, query, pairs)
}

// pageData is the input of a page's template.
type pageData[T any] struct {
	R request
	D T
}

// show makes a loader of a function that returns the data of a page's template.
func show[T any](load func(*visitor, context.Context, request) (T, error)) loader {
	return func(ctx context.Context, v *visitor, r request) (template.HTML, error) {
		data, err := load(v, ctx, r)
		if err != nil {
			return "", err
		}
		return render("page-"+r.Page, r.ReadOnly, pageData[T]{r, data})
	}
}

var pages = map[string]page{
	"":           {section: "Overview", load: show((*visitor).overview)},
	"cluster":    {section: "Overview", load: show((*visitor).cluster)},
	"namespaces": {section: "Namespaces", load: show((*visitor).namespaces)},
	"locks":      {section: "Locks", load: show((*visitor).locks)},
	"lock":       {section: "Locks", load: show((*visitor).lock)},
	"elections":  {section: "Elections", load: show((*visitor).elections)},
	"election":   {section: "Elections", load: show((*visitor).election)},
	"barriers":   {section: "Barriers", load: show((*visitor).barriers)},
	"barrier":    {section: "Barriers", load: show((*visitor).barrier)},
	"queues":     {section: "Queues", load: show((*visitor).queues)},
	"queue":      {section: "Queues", load: show((*visitor).queue), onOpen: (*visitor).rereadTenants},
	"job":        {section: "Queues", load: show((*visitor).job)},
	"batches":    {section: "Batches", load: show((*visitor).batches)},
	"batch":      {section: "Batches", load: show((*visitor).batch)},
	"topics":     {section: "Topics", load: show((*visitor).topics)},
	"topic":      {section: "Topics", load: show((*visitor).topic)},
	"group":      {section: "Topics", load: show((*visitor).group)},
	"message":    {section: "Topics", load: show((*visitor).message)},
	"letter":     {section: "Topics", load: show((*visitor).letter)},
	"services":   {section: "Services", load: show((*visitor).services)},
	"service":    {section: "Services", load: show((*visitor).service)},
	"keys":       {section: "Keys", load: show((*visitor).keys)},
	"key":        {section: "Keys", load: show((*visitor).key)},
	"watch":      {section: "Keys", load: show((*visitor).watch)},
	"edit":       {section: "Keys", load: show((*visitor).edit), static: true},
	"leases":     {section: "Leases", load: show((*visitor).leases)},
	"lease":      {section: "Leases", load: show((*visitor).lease)},
}

// section is an entry of the navigation, with the key that opens it.
type section struct{ Name, Link, Key string }

var navigation = []section{
	{"Overview", "./", "1"},
	{"Queues", "queues", "2"},
	{"Batches", "batches", "b"},
	{"Topics", "topics", "3"},
	{"Locks", "locks", "4"},
	{"Elections", "elections", "5"},
	{"Barriers", "barriers", "6"},
	{"Services", "services", "7"},
	{"Keys", "keys", "8"},
	{"Leases", "leases", "9"},
}

// view is a rendered page without its frame. Its JSON is an event of the stream.
type view struct {
	Body    template.HTML `json:"body"`              // empty if the tab is to keep what it shows
	Trouble string        `json:"trouble,omitempty"` // the text of the banner
	Login   bool          `json:"login,omitempty"`   // the visitor has to log in

	Title   string `json:"-"`
	Section string `json:"-"`
	User    string `json:"-"`
	Live    bool   `json:"-"`
	status  int
}

// servePage sends a page, or leads to it with the parameters or in the namespace that a form has named.
func (c *Console) servePage(w http.ResponseWriter, r *http.Request, name string) {
	query := r.URL.Query()
	_, known := pages[name]
	if known && query.Has(paramEncoded) {
		redirect(w, withQuery(name, decodeKept(query), nil))
		return
	}
	if known && query.Has("namespace") {
		namespace := query.Get("namespace")
		redirect(w, relocate(topOf(r), namespace, withQuery(name, query, []string{"namespace", ""})))
		return
	}
	c.writePage(w, r, c.view(r, name))
}

// view renders a page for the visitor of a request, or takes the shared rendering.
func (c *Console) view(r *http.Request, name string) view {
	p, ok := pages[name]
	if !ok {
		return problemView(errNotFound)
	}
	req := request{Values: r.URL.Query(), Page: name, ReadOnly: c.conf.ReadOnly}
	v, err := c.visitorOf(r.Context(), r)
	if errors.Is(err, errLoginNeeded) {
		namespace, _ := namespaceOf(r) // visitorOf has checked it
		return loginView(r, req.With("namespace", namespace), "")
	}
	var out view
	switch needsQuorum := name != "" && name != "cluster"; {
	case v == nil && !needsQuorum && errors.Is(err, errUnreachable):
		out = c.visitors.outage(r.Context(), req, err)
	case v == nil || err != nil && needsQuorum:
		out = problemView(err)
	default:
		if p.onOpen != nil && !wantsEvents(r) {
			p.onOpen(v, req)
		}
		load := func() (view, error) { return v.render(p, req) }
		var loadErr error
		if p.static {
			out, loadErr = load()
		} else {
			out, loadErr = v.views.Get(r.Context(), req.With(), refreshEvery*9/10, load)
		}
		if loadErr != nil {
			out = problemView(loadErr)
		} else if err != nil {
			out.Trouble = err.Error()
		}
	}
	if v != nil {
		out.User = v.user
	}
	out.Section, out.Live = p.section, !p.static
	out.Title = strings.TrimPrefix(req.Get("name")+req.Get("key")+" · "+p.section, " · ")
	return out
}

func (v *visitor) render(p page, r request) (view, error) {
	ctx, cancel := context.WithTimeout(v.ctx, pageTimeout)
	defer cancel()
	r.epoch = v.client.Epoch()
	body, err := p.load(ctx, v, r)
	if err == nil {
		body += v.elsewhere(ctx, r)
	}
	return view{Body: body, status: http.StatusOK}, err
}

// problemView explains an error in place of a page.
func problemView(err error) view {
	if status := statusOf(err); status == http.StatusServiceUnavailable {
		return view{status: status, Title: http.StatusText(status), Trouble: err.Error()}
	}
	return errorView(err)
}

// errorView shows an error after which nothing is tried again.
func errorView(err error) view {
	status := statusOf(err)
	return view{status: status, Title: http.StatusText(status), Body: mustRender("problem", struct {
		Status    int
		Uncertain bool
		Text      string
	}{status, errors.Is(err, client.ErrUncertain), err.Error()})}
}

func loginView(r *http.Request, next, problem string) view {
	body := mustRender("login", struct{ Top, Next, Problem string }{topOf(r), next, problem})
	return view{Body: body, Title: "Log in", Login: true, status: http.StatusUnauthorized}
}

func statusOf(err error) int {
	is := func(targets ...error) bool {
		return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
	}
	switch {
	case is(errLoginNeeded, client.ErrUnauthenticated):
		return http.StatusUnauthorized
	case is(client.ErrPermissionDenied, errReadOnly):
		return http.StatusForbidden
	case is(errNotFound, client.ErrNotFound, client.ErrLeaseNotFound, barrier.ErrNotFound, queue.ErrNoQueue, queue.ErrNotFound,
		pubsub.ErrNoTopic, pubsub.ErrNoGroup, pubsub.ErrNoMessage, discovery.ErrNoInstance, batch.ErrNotFound):
		return http.StatusNotFound
	case is(errInput, client.ErrEmptyKey, client.ErrTooLarge, lock.ErrName, election.ErrName, barrier.ErrName, queue.ErrName,
		pubsub.ErrName, discovery.ErrName, batch.ErrInvalid):
		return http.StatusBadRequest
	case is(errChanged, lock.ErrNotHeld, lock.ErrConflict, lock.ErrUnreachable, election.ErrConflict, election.ErrNoLeader,
		election.ErrNoCandidate, election.ErrUnheard, queue.ErrClaimed, queue.ErrDead, queue.ErrOption,
		batch.ErrBusy, batch.ErrNotRetryable):
		return http.StatusConflict
	case is(errUnreachable, client.ErrUnavailable, client.ErrNoLeader, context.DeadlineExceeded, context.Canceled):
		return http.StatusServiceUnavailable
	}
	return http.StatusInternalServerError
}

// writePage sends a view in the frame that all pages share.
func (c *Console) writePage(w http.ResponseWriter, r *http.Request, v view) {
	chosen, _ := namespaceOf(r) // v has the error
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(v.status)
	_, _ = io.WriteString(w, string(mustRender("frame", struct {
		view
		Navigation []section
		Top        string
		Namespace  string
		ReadOnly   bool
	}{v, navigation, topOf(r), c.visitors.base.Prefix() + chosen, c.conf.ReadOnly})))
}

// link returns the relative URL of a page with pairs of parameter names and values.
func link(page string, pairs ...string) string { return withQuery(page, url.Values{}, pairs) }

func withQuery(page string, query url.Values, pairs []string) string {
	for i := 0; i+1 < len(pairs); i += 2 {
		if query.Del(pairs[i]); pairs[i+1] != "" {
			query.Set(pairs[i], pairs[i+1])
		}
	}
	// A slash needs no escape in a query, and names are full of them.
	return strings.TrimSuffix("./"+page+"?"+strings.ReplaceAll(query.Encode(), "%2F", "/"), "?")
}

// localLink turns a link from a form into one that cannot leave the console.
func localLink(untrusted string) string {
	u, err := url.Parse(untrusted)
	if err != nil {
		return "./"
	}
	_, name := path.Split(u.Path)
	if _, ok := pages[name]; !ok {
		return "./"
	}
	return withQuery(name, u.Query(), nil)
}

// listing is one page of a list.
type listing[T any] struct {
	Rows       []T
	Total      int    // of all pages; zero if unknown
	Prev, Next string // links; empty at the ends
	Incomplete bool
}

// paginate returns the page that r asks for of the rows whose name contains its filter.
func paginate[T any](r request, all []T, name func(T) string) listing[T] {
	return paginateBy(pageSize, r, all, name)
}

// paginateBy is paginate for pages of another size.
func paginateBy[T any](perPage int, r request, all []T, name func(T) string) listing[T] {
	var rows []T
	filter := strings.ToLower(strings.TrimSpace(r.Get("q")))
	for _, row := range all {
		if filter == "" || strings.Contains(strings.ToLower(name(row)), filter) {
			rows = append(rows, row)
		}
	}
	n, _ := strconv.Atoi(r.Get("page")) // anything else means the first page
	n = max(1, min(n, (len(rows)+perPage-1)/perPage))
	out := listing[T]{Rows: rows[(n-1)*perPage : min(n*perPage, len(rows))], Total: len(rows)}
	if n > 1 {
		out.Prev = r.With("page", strconv.Itoa(n-1))
	}
	if n*perPage < len(rows) {
		out.Next = r.With("page", strconv.Itoa(n+1))
	}
	return out
}

// cursorPage returns the page of rows that were read from the cursor "from" on, with one
// row more than fits if there is a next page.
func cursorPage[T any](r request, rows []T, cursor func(T) string) listing[T] {
	out := listing[T]{Rows: rows[:min(len(rows), pageSize)]}
	if r.Get("from") != "" {
		out.Prev = r.With("from", "")
	}
	if len(rows) > pageSize {
		out.Next = r.With("from", cursor(rows[pageSize]))
	}
	return out
}
