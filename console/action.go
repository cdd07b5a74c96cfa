package console

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
)

const (
	formBytesMax = 8 << 20 // the largest value, as hexadecimal digits with spaces
	// actionTimeout is long because purging a large queue is one action.
	actionTimeout = 10 * time.Minute
	// The log has the first loggedValues values of a parameter, and the first loggedBytes of each.
	loggedValues = 50
	loggedBytes  = 1 << 10
)

var (
	errReadOnly = errors.New("this console is read-only")
	errChanged  = errors.New("nothing was done")
)

// action is a change that a visitor can make. Its target is in the query of the POST,
// where any bytes survive; what the visitor types or ticks is in the body.
// It has either run or plan.
type action struct {
	label string
	// page shows the result, with the pageParams.
	page string
	// leaves means that the target is gone afterwards, and with it its own page.
	leaves bool
	// target is nil if the parameters are an identity already, as a token or a revision is.
	target *target
	// allTenants marks an action on a queue that cannot be limited to one tenant.
	allTenants bool

	// run changes the one target that the parameters name.
	run runner
	// question is asked before run, if that is destructive. "{x}" stands for the parameter x.
	question string
	// confirm labels the button that confirms, where label could be taken for going back.
	confirm string

	// plan is for an action that must read to know what it will affect.
	plan planner
}

// pageParams are passed from an action to the page that shows its result.
var pageParams = []string{"name", "group", "key", "state", "q", "kind", paramTenant}

// runner makes a change and says what it has done.
type runner func(ctx context.Context, v *visitor, p url.Values) (string, error)

var actions = merged(generalActions, queueActions, tenantActions, batchActions, topicActions)

func merged(tables ...map[string]action) map[string]action {
	all := make(map[string]action)
	for _, table := range tables {
		maps.Copy(all, table)
	}
	return all
}

var generalActions = map[string]action{
	"lock-request": {label: "Request release", page: "lock", plan: planRelease},
	"lock-break": {label: "Break", page: "lock", run: breakLock,
		question: "Take {name} away from token {token}? Its owner is notified, and has its stop time before the next holder starts."},
	"election-step-down": {label: "Step down", page: "election", run: stepDown,
		question: "Ask the leader of {name} in term {term} to step down?"},
	"election-hand-over": {label: "Hand over", page: "election", target: candidateTarget, run: stepDown,
		question: "Ask the leader of {name} in term {term} to hand over to {to}?"},
	"barrier-reset": {label: "Reset", page: "barrier", plan: planReset},
	"service-drain": {label: "Drain", page: "service", target: instanceTarget, run: drainInstance,
		question: "Drain instance {id} of {name}? Clients stop sending it requests."},

	"key-put": {label: "Save", page: "key", leaves: true, run: putKey},
	"key-delete": {label: "Delete", page: "keys", leaves: true, run: deleteKey,
		question: "Delete the key {key}? This cannot be undone."},
	"lease-revoke": {label: "Revoke", page: "leases", leaves: true, plan: planRevoke},
}

var placeholder = regexp.MustCompile(`\{[a-z]+\}`)

// prepare returns what the action would do now.
func (a action) prepare(ctx context.Context, v *visitor, p url.Values) (out plan, err error) {
	epoch := v.client.Epoch()
	if err := checkEpoch(p, epoch); err != nil {
		return plan{}, err
	}
	if err := a.checkTenant(p); err != nil {
		return plan{}, err
	}
	planOf := a.plan
	if planOf == nil {
		planOf = a.planRun
	}
	if a.target != nil {
		planOf = a.target.bind(planOf)
	}
	out, err = planOf(ctx, v, p)
	out.button, out.params, out.epoch = cmp.Or(out.button, a.confirm, a.label), p, epoch
	if namespace := v.client.Prefix(); namespace != "" && out.question != "" {
		out.question += " (Namespace " + shorten(namespace) + ")"
	}
	return out, err
}

// planRun is the planner of an action that has run.
func (a action) planRun(_ context.Context, v *visitor, p url.Values) (plan, error) {
	return plan{
		question: placeholder.ReplaceAllStringFunc(a.question, func(s string) string { return shorten(p.Get(s[1 : len(s)-1])) }),
		run:      func(ctx context.Context) (string, error) { return a.run(ctx, v, p) },
	}, nil
}

// nextPage returns the link to the page that shows the action's result.
func (a action) nextPage(p url.Values) string {
	if a.page == "keys" {
		return link(a.page, "prefix", parentOf(p.Get("key")))
	}
	if a.page == "batch" {
		return link(a.page, "name", p.Get("name"), "id", p.Get("id"))
	}
	var pairs []string
	for _, name := range pageParams {
		pairs = append(pairs, name, p.Get(name))
	}
	return link(a.page, pairs...)
}

// button is an action with its target.
type button struct {
	Name, Label, URL string
	Asks             bool   // a confirmation follows
	Search           string // the parameter "q"
	OfTenant         bool   // it is limited to one tenant
	Target           string // changes when the target is replaced
}

// Button returns the button of an action, given pairs of parameter names and values.
func (r request) Button(name string, pairs ...string) (button, error) {
	a, ok := actions[name]
	if !ok {
		return button{}, fmt.Errorf("unknown action %q", name)
	}
	query := url.Values{"action": {name}, paramEpoch: {strconv.FormatUint(r.epoch, 10)}}
	b := button{Name: name, Label: a.label, URL: withQuery("do", query, pairs), Asks: a.question != "" || a.plan != nil}
	if a.target != nil && !query.Has(paramIdentity) {
		return button{}, fmt.Errorf("action %q needs the parameter %q", name, paramIdentity)
	}
	b.Search = query.Get("q")
	b.OfTenant = query.Has(paramTenant)
	b.Target = query.Get(paramEpoch) + "/" + query.Get(paramIdentity)
	return b, nil
}

// outcome is the response to an action: its result, or a question.
type outcome struct {
	Message string `json:"message"`
	Next    string `json:"next,omitempty"` // the page to go to
	// A POST to Confirm answers the question in Message, and Button is the label for it.
	Confirm string `json:"confirm,omitempty"`
	Button  string `json:"button,omitempty"`

	counted bool // Message says how many rows were changed, which the next page does not show
}

// serveAction answers the script with JSON, and a plain form with a page.
func (c *Console) serveAction(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, formBytesMax)
	var out outcome
	a, err := parseAction(r)
	if c.conf.ReadOnly {
		err = errReadOnly
	} else if err == nil {
		out, err = c.act(r, a)
	}
	status := http.StatusOK
	if err != nil {
		status, out = statusOf(err), outcome{Message: err.Error()}
	} else if out.Next = a.nextPage(r.Form); out.Confirm != "" {
		status = http.StatusPreconditionRequired
	}
	switch {
	case r.Header.Get("Accept") == "application/json":
		if out.Message = visible(out.Message); !a.leaves {
			out.Next = ""
		}
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(status)
		_ = json.NewEncoder(w).Encode(out)
	case err != nil: // not problemView, which in an outage says that it retries
		c.writePage(w, r, errorView(err))
	case out.Confirm != "" || out.counted:
		c.writePage(w, r, view{Title: a.label, Body: mustRender("outcome", out), status: status})
	default:
		redirect(w, out.Next)
	}
}

// parseAction parses the form of a request, and returns its action.
func parseAction(r *http.Request) (action, error) {
	if err := r.ParseForm(); err != nil {
		return action{}, fmt.Errorf("%w: %w", errInput, err)
	}
	a, known := actions[r.URL.Query().Get("action")]
	if !known {
		return a, fmt.Errorf("%w: unknown action %q", errInput, shorten(r.URL.Query().Get("action")))
	}
	for name, values := range r.Form {
		for _, value := range values {
			if value != values[0] && (name != "id" || a.plan == nil) {
				return a, fmt.Errorf("%w: the parameter %q has more than one value", errInput, shorten(name))
			}
		}
	}
	return a, nil
}

// act runs an action as the visitor of the request, or returns its question.
func (c *Console) act(r *http.Request, a action) (outcome, error) {
	ctx, cancel := context.WithTimeout(r.Context(), actionTimeout)
	defer cancel()
	ctx, cancel = ctxjoin.WithCancel(ctx, c.ctx)
	defer cancel()
	// Authentication may have been enabled a moment ago.
	c.visitors.auth.Forget()
	v, err := c.visitorOf(ctx, r)
	if err != nil {
		return outcome{}, err
	}
	var p plan
	confirmed := r.PostForm.Get("confirmed") != ""
	if token := r.Form.Get("plan"); token != "" && confirmed {
		if p, err = v.plans.take(token); err == nil && p.epoch != v.client.Epoch() {
			err = fmt.Errorf("%w: the cluster was restored or re-created since the question was asked; start again", errChanged)
		}
	} else {
		p, err = a.prepare(ctx, v, r.Form)
	}
	if err == nil && p.question != "" && !confirmed {
		confirm := withQuery("do", r.URL.Query(), []string{"plan", v.plans.keep(p)})
		return outcome{Message: p.question + p.quotation, Button: p.button, Confirm: confirm}, nil
	}
	out := outcome{counted: p.rows > 0}
	if err == nil {
		out.Message, err = p.run(ctx)
		v.sampler.Refresh()
		v.endedBatches.Forget()
		v.letterCensuses.Forget()
		v.tenantCensuses.forget(p.params.Get("name"))
		v.views.Forget()
	} else if p.params == nil {
		p.params = r.Form
	}
	c.visitors.base.Logger().LogAttrs(ctx, slog.LevelInfo, "console action", append(v.describe(r), p.describe(out.Message, err)...)...)
	if errors.Is(err, client.ErrUncertain) {
		err = fmt.Errorf("%w: check the result before you try again", err)
	}
	return out, err
}

// describe returns what the log says about the sender of a request. Behind a proxy the
// remote address is the proxy's, and the last one in X-Forwarded-For is the proxy's client.
func (v *visitor) describe(r *http.Request) []slog.Attr {
	attrs := []slog.Attr{slog.String("user", visible(v.user)), slog.String("remote", r.RemoteAddr)}
	if hops := strings.Join(r.Header.Values("X-Forwarded-For"), ", "); hops != "" {
		attrs = append(attrs, slog.String("forwarded_for", visible(hops[max(0, len(hops)-loggedBytes):])))
	}
	return append(attrs, slog.String("namespace", visible(v.client.Prefix())))
}

// describe returns what the log says about a plan that has run or was refused. Of a key's
// value, which may be a secret, it has only the size.
func (p plan) describe(result string, err error) []slog.Attr {
	request := url.Values{}
	for name, values := range p.params {
		if name != "value" && name != "confirmed" && name != "plan" {
			for _, value := range values[:min(len(values), loggedValues)] {
				request.Add(name, string(cut([]byte(value), loggedBytes)))
			}
		}
	}
	attrs := []slog.Attr{slog.String("request", strings.ReplaceAll(request.Encode(), "%2F", "/"))}
	if p.params.Has("value") {
		attrs = append(attrs, slog.Int("value_length", len(p.params.Get("value"))))
	}
	if p.question != "" {
		attrs = append(attrs, slog.String("question", visible(p.question)))
	}
	for _, attr := range p.logged {
		attrs = append(attrs, slog.String(attr.Key, visible(attr.Value.String())))
	}
	if err != nil {
		return append(attrs, slog.String("error", visible(err.Error())))
	}
	return append(attrs, slog.String("result", visible(result)), slog.Any("error", nil))
}

// requester names the visitor to a holder or leader that is asked to give up.
func (v *visitor) requester() string { return cmp.Or(v.user, "operator") + " (console)" }

// number returns a parameter that must be a non-negative integer.
func number(p url.Values, name string) (int64, error) {
	n, err := strconv.ParseInt(p.Get(name), 10, 64)
	if err != nil || n < 0 {
		return 0, fmt.Errorf("%w: %s %q is not a number", errInput, name, p.Get(name))
	}
	return n, nil
}
