package console

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/clientutil/readable"
	"github.com/latchkey-go/latchkey/internal/memo"
	"github.com/latchkey-go/latchkey/observe/clustermetrics"
	"github.com/latchkey-go/latchkey/observe/sampler"
)

const (
	sessionsMax = 64
	// chosenMax is how many namespaces of an account keep their renderings.
	chosenMax   = 64
	sessionIdle = 30 * time.Minute
	// checkEvery is how often the console asks whether authentication is on and what a
	// user may read, and checkTimeout how long the cluster has to answer.
	checkEvery   = time.Second
	checkTimeout = 3 * time.Second
)

var (
	errLoginNeeded = errors.New("log in first")
	errNoLogin     = fmt.Errorf("%w: the cluster has authentication enabled, and this console has no Config.Login", client.ErrPermissionDenied)
	errNoUsers     = fmt.Errorf("%w: this console requires a login, and the cluster has authentication disabled: "+
		"run latchkey auth enable, or start the console with --allow-anonymous or without Config.RequireLogin", client.ErrPermissionDenied)
	errStopped = fmt.Errorf("%w: the console is shutting down", client.ErrUnavailable)
)

// visitor is one identity in one namespace, with everything that was read on its behalf.
type visitor struct {
	user      string          // empty while authentication is off
	namespace string          // the chosen one, relative to the console's
	ctx       context.Context // ends with account.close
	account   *account
	client    *client.Client
	sampler   *sampler.Sampler
	feeds     feeds

	spans memo.Value[[]readable.Span]
	views memo.Map[view]
	plans plans

	errorSamples   memo.Map[map[string]int] // of the overview
	endedBatches   memo.Map[endedList]
	letterCensuses memo.Map[letterCensus]
	tenantCensuses tenantCensuses
	// The API pages neither the leases nor the keys of a lease.
	leaseIDs   memo.Value[leaseList]
	leaseInfos memo.Map[leaseRow]
	used       time.Time // guarded by account.mu
}

// account is one identity, with what its visitors share.
type account struct {
	user    string
	client  *client.Client
	sampler *sampler.Sampler
	metrics http.Handler
	feeds   *feedPool
	ctx     context.Context // ends with close
	cancel  context.CancelFunc
	root    *visitor  // of the console's own namespace
	used    time.Time // guarded by visitors.mu

	mu     sync.Mutex
	chosen map[string]*visitor // of the other namespaces
}

func newAccount(ctx context.Context, c *client.Client, user string, conf Config) *account {
	a := &account{user: user, client: c, sampler: sampler.New(c, sampler.Config{User: user}), used: time.Now(), chosen: make(map[string]*visitor)}
	a.ctx, a.cancel = context.WithCancel(ctx)
	a.feeds = &feedPool{ctx: a.ctx, running: make(map[string]*feed)}
	registry := prometheus.NewRegistry()
	registry.MustRegister(clustermetrics.New(a.sampler, clustermetrics.Config{LockPrefixes: conf.LockMetrics}))
	a.metrics = promhttp.HandlerFor(registry, promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError})
	a.root = a.newVisitor("")
	return a
}

func (a *account) newVisitor(namespace string) *visitor {
	v := &visitor{
		user: a.user, namespace: namespace, ctx: a.ctx, account: a,
		client: a.client.Namespace(namespace), sampler: a.sampler.In(namespace), feeds: feeds{a.feeds, namespace},
	}
	v.leaseIDs.Items = func(l leaseList) int { return len(l.ids) }
	v.leaseInfos.Items = func(l leaseRow) int { return len(l.Keys) }
	v.endedBatches.Items = func(l endedList) int { return l.kept / sortedPerItem }
	v.letterCensuses.Items = func(c letterCensus) int { return c.Counted }
	return v
}

// in returns the visitor of a namespace.
func (a *account) in(namespace string) *visitor {
	if namespace == "" {
		return a.root
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	v := a.chosen[namespace]
	if v == nil || v.sampler != a.sampler.In(namespace) { // the sampler forgets unused namespaces
		if len(a.chosen) >= chosenMax {
			delete(a.chosen, leastRecent(a.chosen, func(v *visitor) time.Time { return v.used }))
		}
		v = a.newVisitor(namespace)
		a.chosen[namespace] = v
	}
	v.used = time.Now()
	return v
}

func (a *account) close() {
	a.cancel()
	a.sampler.Close()
	a.feeds.wait()
	if a.user != "" {
		_ = a.client.Close() // its sessions expire if they cannot be revoked
	}
}

// readable returns the key ranges that the visitor may read.
func (v *visitor) readable(ctx context.Context) ([]readable.Span, error) {
	return v.spans.Get(ctx, checkEvery, func() ([]readable.Span, error) {
		ctx, cancel := context.WithTimeout(v.ctx, checkTimeout)
		defer cancel()
		return readable.Spans(ctx, v.client, v.user)
	})
}

// visitors finds the visitor of a request.
type visitors struct {
	ctx     context.Context
	base    *client.Client
	conf    Config
	cookie  string // its name is random: cookies do not tell the ports of one host apart
	auth    memo.Value[bool]
	members memo.Value[sampler.Cluster] // for outage
	logins  chan struct{}               // one password check at a time: each costs the cluster a bcrypt

	mu          sync.Mutex
	anonymous   *account // nil until authentication is known to be off, while it is on, and with RequireLogin
	authEnabled bool     // as last known
	authAsked   time.Time
	sessions    map[string]*account
	ended       []*account // for maintain to close
}

func newVisitors(ctx context.Context, c *client.Client, conf Config) *visitors {
	return &visitors{
		ctx: ctx, base: c, conf: conf, cookie: "latchkey-" + rand.Text()[:8],
		logins: make(chan struct{}, 1), sessions: make(map[string]*account),
	}
}

// visitorOf returns the visitor of a request in the namespace of its URL, as find does.
func (c *Console) visitorOf(ctx context.Context, r *http.Request) (*visitor, error) {
	namespace, err := namespaceOf(r)
	if err != nil {
		return nil, err
	}
	v, err := c.visitors.find(ctx, c.visitors.sessionID(r))
	if v == nil {
		return nil, err
	}
	return v.account.in(namespace), err
}

// find returns the root visitor of a session id, or errLoginNeeded. If the cluster is
// unreachable it returns that error, together with the visitor if one is known.
func (vs *visitors) find(ctx context.Context, id string) (*visitor, error) {
	err := vs.check(ctx)
	vs.mu.Lock()
	authEnabled := vs.authEnabled
	a := vs.anonymous
	if authEnabled {
		a = vs.sessions[id]
	}
	var v *visitor
	if a != nil {
		v, a.used = a.root, time.Now()
	}
	vs.mu.Unlock()
	switch {
	case vs.ctx.Err() != nil:
		return nil, errStopped
	case err != nil:
		return v, err
	case v == nil && !authEnabled:
		return nil, errNoUsers
	case v == nil && vs.conf.Login == nil:
		return nil, errNoLogin
	case v == nil:
		return nil, errLoginNeeded
	}
	// A user who was deleted or has a new password loses what was read before, too.
	if _, err := v.readable(ctx); errors.Is(err, client.ErrUnauthenticated) || errors.Is(err, client.ErrUserNotFound) {
		vs.end(id)
		return nil, errLoginNeeded
	}
	return v, nil
}

// check runs checkAuth at most once per checkEvery, and returns its error.
func (vs *visitors) check(ctx context.Context) error {
	_, err := vs.auth.Get(ctx, checkEvery, vs.checkAuth)
	return err
}

// checkAuth asks whether authentication is on, and ends the visitors of the other mode.
func (vs *visitors) checkAuth() (bool, error) {
	ctx, cancel := context.WithTimeout(vs.ctx, checkTimeout)
	defer cancel()
	asked := time.Now()
	status, err := vs.base.AuthStatus(ctx)
	enabled := status.Enabled || errors.Is(err, client.ErrUnauthenticated) || errors.Is(err, client.ErrPermissionDenied)
	if err != nil && !enabled {
		return false, fmt.Errorf("%w: %w", errUnreachable, err)
	}
	vs.mu.Lock()
	defer vs.mu.Unlock()
	if asked.Before(vs.authAsked) {
		return vs.authEnabled, nil // a later check has overtaken this one
	}
	vs.authEnabled, vs.authAsked = enabled, asked
	switch {
	case vs.ctx.Err() != nil:
	case enabled && vs.anonymous != nil:
		vs.ended, vs.anonymous = append(vs.ended, vs.anonymous), nil
	case !enabled && vs.anonymous == nil:
		if !vs.conf.RequireLogin {
			vs.anonymous = newAccount(vs.ctx, vs.base, "", vs.conf)
		}
		for id := range vs.sessions {
			vs.endLocked(id)
		}
	}
	return enabled, nil
}

// login checks a password and starts the session with the id.
func (vs *visitors) login(ctx context.Context, id, user, password string) error {
	if user == "" {
		return client.ErrUnauthenticated
	}
	select {
	case vs.logins <- struct{}{}:
		defer func() { <-vs.logins }()
	case <-ctx.Done():
		return ctx.Err()
	}
	c, err := vs.conf.Login(user, password)
	if err != nil {
		return err
	}
	if c.Prefix() == "" {
		c = c.Namespace(vs.base.Prefix())
	}
	if _, err := c.UserRoles(ctx, user); err != nil {
		return errors.Join(err, c.Close())
	}
	vs.mu.Lock()
	defer vs.mu.Unlock()
	if vs.ctx.Err() != nil {
		return errors.Join(errStopped, c.Close())
	}
	vs.endLocked(id)
	if len(vs.sessions) >= sessionsMax {
		vs.endLocked(leastRecent(vs.sessions, func(a *account) time.Time { return a.used }))
	}
	vs.sessions[id] = newAccount(vs.ctx, c, user, vs.conf)
	return nil
}

func (vs *visitors) end(id string) {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	vs.endLocked(id)
}

func (vs *visitors) endLocked(id string) {
	if a := vs.sessions[id]; a != nil {
		vs.ended = append(vs.ended, a)
		delete(vs.sessions, id)
	}
}

// maintain closes the accounts that have ended or are idle, and all of them at the end.
// Its first check starts the sampling, so that charts have a history on the first visit.
func (vs *visitors) maintain() {
	for running := true; running; {
		_ = vs.check(vs.ctx) // find reports the error
		running = backoff.Sleep(vs.ctx, 5*checkEvery)
		vs.mu.Lock()
		for id, a := range vs.sessions {
			if a.tidy(); !running || time.Since(a.used) > sessionIdle {
				vs.endLocked(id)
			}
		}
		if vs.anonymous != nil {
			if vs.anonymous.tidy(); !running {
				vs.ended, vs.anonymous = append(vs.ended, vs.anonymous), nil
			}
		}
		ended := vs.ended
		vs.ended = nil
		vs.mu.Unlock()
		for _, a := range ended {
			a.close()
		}
	}
}

// tidy frees what no open page uses.
func (a *account) tidy() {
	a.feeds.prune()
	a.root.tidy()
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, v := range a.chosen {
		v.tidy()
	}
}

func (v *visitor) tidy() {
	v.views.Prune()
	v.leaseInfos.Prune()
	v.errorSamples.Prune()
	v.endedBatches.Prune()
	v.letterCensuses.Prune()
	v.tenantCensuses.prune()
}

// sessionID returns the id in the request's cookie.
func (vs *visitors) sessionID(r *http.Request) string {
	if cookie, err := r.Cookie(vs.cookie); err == nil {
		return "cookie:" + cookie.Value
	}
	return ""
}

// serveLogin starts a session. The cookie has no path, so the browser limits it to the
// directory that the console is mounted in. The form therefore never posts to a namespace's.
func (c *Console) serveLogin(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, formBytesMax)
	next := localLink(r.PostFormValue("next"))
	if _, err := c.visitors.find(r.Context(), ""); !errors.Is(err, errLoginNeeded) {
		redirect(w, next)
		return
	}
	secret := rand.Text()
	if err := c.visitors.login(r.Context(), "cookie:"+secret, r.PostFormValue("user"), r.PostFormValue("password")); err != nil {
		problem := err.Error()
		if errors.Is(err, client.ErrUnauthenticated) {
			problem = "Wrong user name or password."
		}
		c.writePage(w, r, loginView(r, next, problem))
		return
	}
	c.visitors.end(c.visitors.sessionID(r))
	http.SetCookie(w, &http.Cookie{
		Name: c.visitors.cookie, Value: secret, HttpOnly: true, SameSite: http.SameSiteStrictMode,
		Secure: r.TLS != nil || r.Header.Get("X-Forwarded-Proto") == "https",
	})
	redirect(w, next)
}

func (c *Console) serveLogout(w http.ResponseWriter, r *http.Request) {
	c.visitors.end(c.visitors.sessionID(r))
	http.SetCookie(w, &http.Cookie{Name: c.visitors.cookie, MaxAge: -1})
	redirect(w, "./")
}

// serveMetrics also takes HTTP basic authentication, which is what a scraper can send.
func (c *Console) serveMetrics(w http.ResponseWriter, r *http.Request) {
	id := c.visitors.sessionID(r)
	user, password, basic := r.BasicAuth()
	if basic {
		id = fmt.Sprintf("basic:%x", sha256.Sum256([]byte(user+":"+password)))
	}
	v, err := c.visitors.find(r.Context(), id)
	if basic && errors.Is(err, errLoginNeeded) {
		if err = c.visitors.login(r.Context(), id, user, password); err == nil {
			v, err = c.visitors.find(r.Context(), id)
		}
	}
	if err != nil {
		if statusOf(err) == http.StatusUnauthorized {
			w.Header().Set("WWW-Authenticate", `Basic realm="latchkey"`)
		}
		http.Error(w, err.Error(), statusOf(err))
		return
	}
	v.account.metrics.ServeHTTP(w, r)
}
