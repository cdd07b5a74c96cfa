// Package console is the web console of a Latchkey or etcd cluster: members, locks,
// elections, barriers, queues, batches, topics, services and keys, live. `latchkey console`
// runs it, and a program can mount it under any path that ends in a slash:
//
//	ui := console.New(c, console.Config{})
//	defer ui.Close()
//	mux.Handle("/admin/latchkey/", ui)
//
// It shows what c can see, so a client with a namespace limits it to that namespace.
// [docs/console.md] describes the pages and the safety rules.
//
// This package is part of the core, and has no extras. See [Core and extras].
//
// # Actions
//
// An action on selected rows first asks a question that counts them, and then changes only those. Its result says how
// many were already gone.
//
//   - "All" takes at most 250,000 rows and scans for at most 30 seconds. The question says if it stopped.
//   - A question can be answered once, within 10 minutes.
//   - Revoking a lease, resetting a barrier and requesting a release would also affect what has arrived since the
//     question. So they do nothing if a key, party or holder was added.
//   - A button or a question is void once its queue, topic, group, dead letter, instance or candidate has been
//     replaced, or the cluster restored or re-created. That is checked just before the change, not in its transaction.
//   - An action stops at its first error, after 10 minutes, or when its page is closed. The result and the log say how
//     many rows it had changed. If a response from the cluster is lost, the result says that the outcome is unknown,
//     and more rows may have changed than it counts.
//   - A redrive of messages waits while the topic has no room for their copies. It stops when no letter has found room
//     for the client's RequestTimeout, and keeps the other letters.
//   - Other jobs that a Producer has packed into the same key are not affected. Deleting only some jobs of a key takes
//     one transaction for each, so it is slow for thousands of jobs.
//
// # Reads
//
// Figures come from package [github.com/latchkey-go/latchkey/observe/sampler], and each login has its own sampler.
// In addition, open pages read:
//
//   - The overview: a few failed jobs and dead letters, for their errors.
//   - Jobs or keys: 50 rows, however many there are. For dead letters, the server sorts the keys of all of them.
//   - A job that has moved or ended: the keys of its shard's delayed jobs.
//   - A short job ID: the keys of all the queue's jobs, for at most 3 seconds.
//   - Batches: the counts of the first open ones of at most 10 sets. For the ended ones, the server sorts all that a
//     set keeps. That list is reused for a second per 10,000 batches, and the page shows its age.
//   - A batch: its counts, its follow-up and its first failures.
//   - The leases, or the keys of a lease: the whole list, because the API has no paging for it. It is reused for a
//     second per 1,000 entries, and the page shows its age.
//   - The list of namespaces: a sample of values, for the sizes.
//   - A live tail or watch: changes, until two minutes after its page is closed.
//
// # Design
//
//	request -> host and origin checks -> visitor -> page, event stream or action
//	                                        |
//	                       client, sampler, rendered pages, feeds
//
// A visitor is one identity: everyone while authentication is off, and one login session
// while it is on. Nothing is shared between visitors, so the cluster's permissions decide
// what each one sees. Pages are rendered on the server. An open tab gets its page again
// as a server-sent event when it has changed, from a rendering that all tabs share.
//
// All pages lie in one directory and link to each other relatively, so the handler
// needs only the last segment of the path and never knows where it is mounted. A chosen
// namespace is a subdirectory with the same pages, so links, forms and streams stay in it.
// The queues of "shop/" are at /ns=shop~/queues.
//
// [docs/console.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/console.md
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
package console

import (
	"context"
	"embed"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"strings"
	"sync"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/httpguard"
)

const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; " +
	"connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"

//go:embed assets templates
var files embed.FS

// Config configures a console. The zero value serves the local machine only.
type Config struct {
	// ReadOnly refuses every change and hides the buttons.
	ReadOnly bool
	// Hosts are the names and addresses, without a port, that browsers on other machines
	// or behind a proxy use for the console. Without any, only requests that come straight
	// from this machine, for localhost or a loopback address, are served.
	Hosts []string
	// Login returns a new client for the same cluster with a visitor's user name and
	// password. The console checks the credentials, applies its own namespace if the
	// client has none, and closes the client. Without Login, the console refuses all
	// visitors while the cluster has authentication enabled.
	Login func(user, password string) (*client.Client, error)
	// LockMetrics are prefixes of the lock names that get their own series at /metrics.
	LockMetrics []string
}

// Console is the [http.Handler] of the console.
type Console struct {
	conf      Config
	visitors  *visitors
	shutdowns httpguard.Shutdowns
	ctx       context.Context // ends with Close
	cancel    context.CancelFunc
	expiry    sync.WaitGroup

	mu      sync.Mutex
	streams map[string]int // open event streams by remote address
}

// New returns a console for the cluster of c, and starts sampling it. The caller must
// close the console before closing c. With authentication enabled, c is used only to
// find that out and to show the members during an outage; a visitor never acts with it.
func New(c *client.Client, conf Config) *Console {
	con := &Console{conf: conf, streams: make(map[string]int)}
	con.ctx, con.cancel = context.WithCancel(context.Background())
	con.visitors = newVisitors(con.ctx, c, conf)
	con.expiry.Go(con.visitors.maintain)
	return con
}

// Close ends the event streams, the sampling and all login sessions. [http.Server.Shutdown]
// ends the streams of its server too.
func (c *Console) Close() {
	c.cancel()
	c.expiry.Wait()
}

// ServeHTTP implements [http.Handler].
func (c *Console) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	shutdown := c.shutdowns.Context(r)
	h := w.Header()
	h.Set("Content-Security-Policy", contentSecurityPolicy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")
	if err := (httpguard.Guard{Hosts: c.conf.Hosts}).Check(r); err != nil {
		advice := "Add the name that browsers use with --allow-host or Config.Hosts."
		if errors.Is(err, httpguard.ErrCrossSite) {
			advice = "A proxy must pass the browser's host on in Host or X-Forwarded-Host."
		}
		http.Error(w, fmt.Sprintf("Refused: %v. %s", err, advice), http.StatusForbidden)
		return
	}
	if requested, _, _ := strings.Cut(r.RequestURI, "?"); r.URL.Path == "" && !strings.HasSuffix(requested, "/") {
		redirect(w, "./"+path.Base(requested)+"/") // the mount point without its slash
		return
	}

	_, name := path.Split(r.URL.Path)
	posted := name == "do" || name == "login" || name == "logout"
	switch {
	case posted && r.Method != http.MethodPost:
		refuseMethod(w, http.MethodPost)
	case !posted && r.Method != http.MethodGet && r.Method != http.MethodHead:
		refuseMethod(w, "GET, HEAD")
	case strings.HasPrefix(name, namespaceMark): // a namespace's directory without its slash
		redirect(w, strings.TrimSuffix("./"+url.PathEscape(name)+"/?"+r.URL.RawQuery, "?"))
	case name == "console.css" || name == "console.js" || name == "icon.svg":
		http.ServeFileFS(w, r, files, "assets/"+name)
	case name == "do":
		c.serveAction(w, r)
	case name == "login":
		c.serveLogin(w, r)
	case name == "logout":
		c.serveLogout(w, r)
	case name == "metrics":
		c.serveMetrics(w, r)
	case r.Header.Get("Accept") == "text/event-stream":
		c.serveEvents(shutdown, w, r, name)
	default:
		c.servePage(w, r, name)
	}
}

func refuseMethod(w http.ResponseWriter, allowed string) {
	w.Header().Set("Allow", allowed)
	http.Error(w, "Method not allowed.", http.StatusMethodNotAllowed)
}

// redirect keeps the location relative. [http.Redirect] would resolve it against a path
// from which the mount point may have been stripped.
func redirect(w http.ResponseWriter, location string) {
	w.Header().Set("Location", location)
	w.WriteHeader(http.StatusSeeOther)
}
