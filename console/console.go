// Package console is the web console of a Latchkey or etcd cluster: members, locks,
// elections, barriers, queues, batches, topics, services and keys, live. `latchkey console`
// runs it, and a program can mount it under any path that ends in a slash:
//
//	ui := console.New(c, console.Config{})
//	defer ui.Close()
//	mux.Handle("/admin/latchkey/", ui)
//
// It shows what c can see, so a client with a namespace limits it to that namespace.
// [docs/console.md] is the guide to its tasks and its safe deployment.
//
// This package is part of the core, and has no extras. See [Core and extras].
//
// # Pages
//
// The URL has a page's whole state, and "?namespace=shop/" limits any page to a namespace. The keys 1 to 9 and b open a
// section. Updates pause while the pointer or the focus is in a table with actions, so that no row moves. Everything
// works without JavaScript, except live updates and ticking a whole page at once.
//
//   - Searches: a search also finds text that JSON has escaped, so "Müller" finds "M\u00fcller". One page reads at most
//     10,000 rows or 32 MiB, for at most 2 seconds. Until a tab is chosen, a search of jobs covers all that have not
//     finished. An ID finds its job in any state, and the holder of a unique key comes first. "kind:" matches a
//     queue.Task or any JSON object with a "kind". A search of messages or their dead letters looks in the value, the
//     key, the header values and the error.
//   - Jobs: a delayed job is marked "retrying" if it has failed, and otherwise "scheduled". The jobs of a dead worker
//     count as ready, but are listed under Running until another worker takes them over.
//   - Tenants: the parameter "tenant" limits a list of jobs, its search and its actions to the tenant with exactly that
//     name. Other tenants' jobs do not count towards the limits of a search. A tenant's dead letters are neither sorted
//     by their time nor grouped by error. A name is quoted as in Go if it has a space at an end, a quote, a backslash or a
//     character that does not print.
//   - Dead letters by error: a queue's letters are grouped if there are several, within the limits of one page of a
//     search. Errors that differ only in numbers count as one, as in [queue.Failures].
//   - Order: messages are listed oldest first. Dead letters are listed newest first, but redriven oldest first, which
//     keeps the order of each key.
//   - Batches: a set's page lists 50 open and 50 ended batches, and any other batch can be opened by its ID. A batch's
//     page lists its first 50 failed jobs. The counts are those of the last sweep, and the console does not sweep.
//     Retrying a failed job changes the batch's outcome only while the batch is open.
//   - Namespaces: the overview and /metrics cover all namespaces, including those that are created later. A prefix
//     without a queue or topic is not listed as a namespace, but can be opened as one. The root's pages list locks,
//     elections, barriers and services under their full names: the lock "db" in "shop/" is "shop/db" there.
//   - Gates: a closed gate is an ordinary key, so it is listed under Keys and not under Barriers.
//   - Outages: the overview and the Cluster page work without a quorum, even if the console starts during the outage.
//     /metrics responds with 503 while the cluster is unreachable or has no quorum.
//
// # Thresholds
//
// The overview says "Nothing needs attention" only if it has read the member list, every member, the alarms, the
// storage, and the recipes of every namespace. It reports these findings, at fixed thresholds:
//
//   - Cluster: a lost quorum or leader, or an alarm.
//   - Storage: a store or a prefix at 80% of its quota, or a store that will be full within a day. A visitor sees the
//     quotas of the keys that it may read or write, and root sees all quotas.
//   - Members: one that does not respond, has no leader, is over 1,000 log entries behind, was added and has not
//     started, or is a learner.
//   - Backups: a member with --backup-dir that has no backup yet, or none from the last two intervals.
//   - Certificates: less than 14 days left, so a certificate with a shorter life is always reported. The finding is
//     critical from 2 days. etcd reports neither backups nor certificates, which a note says.
//   - Stalls: five minutes in which work was due, running, snoozed or becoming dead letters, and none succeeded. A stall
//     is not reported while a job or message runs within a longer timeout. It is also not reported if another finding
//     names its cause, such as a paused queue or a missing worker.
//   - Failing jobs: failed attempts in the last minute, with the commonest error. The finding is critical from 10
//     failures without a success. After that minute, a queue is reported if one of its first 32 delayed jobs is a retry.
//   - Blocked keys and groups: a message with a key, or a job with a group, that keeps failing, as
//     [pubsub.BlockedKey] and [queue.BlockedGroup] define it. The finding names the one that has failed longest.
//   - Crashing jobs: a job that two or more workers held when they died, until the job ends or fails. One job of each
//     queue is reported. A single crash is not reported, because it counts for every job of that worker.
//   - Queues and consumer groups: abandoned handlers, dead letters, or work without a worker or consumer. A consumer
//     group is also reported for blocked partitions, and for messages that wait for a retry.
//   - Losses: expired jobs, or messages that retention deleted before a consumer group or durable subscription read them.
//     A loss is a warning for a minute, and then a note for 15 minutes. Losses from before the console's start or the
//     visitor's login count as new.
//   - Backlogs: a backlog or lag of 100 or more that has grown in the last minute, a job that has waited for 5 minutes,
//     or a paused queue with jobs. A job that its tenant's limit, rate or pause holds back causes neither this finding
//     nor a stall. So while a queue has limits or paused tenants, its growth is reported only if a job that could run
//     has waited for a minute. The jobs of a paused tenant need no worker.
//   - Batches: open batches that no Run has swept for a minute, an unsealed batch that has gained no job for 5 minutes,
//     or a dead follow-up. A Wait sweeps its own batch but runs no follow-up, so it does not end the first finding. A
//     console that has just started also reports a slow producer's batch as unsealed, until it sees the next job.
//   - Cron: an entry whose first missed tick is between 5 minutes and 24 hours old, or whose schedule cannot be read.
//   - Locks: a lock that has waiters and has been held for a minute.
//   - Elections and services: no leader or no instance because of failures, as [sampler.Vacancy] defines them.
//
// # The storage forecast
//
// The forecast uses the lower of two growth rates of the store: that of the last minute, and that of the last 15
// minutes. The Cluster page shows the forecast after 30 seconds.
//
// A short burst of writes should raise no warning, so a console that has just started warns only of the near future.
// After 5 minutes it warns if the store will be full within 8 hours, and after 15 minutes if the store will be full
// within a day. That horizon is 96 times the period that the console has watched.
//
// # Estimates
//
// The sign ≈ marks a number that is extrapolated from a sample:
//
//   - The lag of a consumer group, beyond about 256 records. It comes from EstimateLag, whereas Lag reads every key.
//   - The ready jobs of a queue that a Producer writes to, beyond 1,024 keys. The number comes from EstimateStats,
//     whereas Stats reads every key. Both estimates are right if all keys hold equally many messages or jobs.
//   - The ready and delayed jobs of a queue with tenants, beyond 1,024 keys, if a sample has not shown which are due.
//     The tab Tenants is exact.
//   - The size of a namespace; see [sampler.Sampler.Sizes].
//
// The store has no clock, so the time for which a lock has been held counts from the scan that first saw the holder.
// The sign ≥ marks a lock that was already held when the console first saw it.
//
// Charts cover the last 15 minutes and are kept in memory. A queue's rates are measured while its page is open, and are
// 4 seconds behind. Workers write nothing for a success, so every job that leaves without a failure counts as a success,
// including a canceled or purged one.
//
// # Limits
//
// The console samples at most:
//
//   - 5,000 queues, 5,000 topics and 5,000 batch sets of a namespace, and 10,000 of each in all;
//   - 1,000 open batches of a set;
//   - 500 consumer groups of a topic;
//   - 200,000 keys of locks and services.
//
// The overview and /metrics say when there are more.
//
// # Security
//
//   - The Host header must be localhost, a loopback address, or one of [Config.Hosts]. With a public --listen,
//     `latchkey console` also allows the machine's own name and addresses.
//   - While the cluster has authentication disabled, visitors need no login. [Config.RequireLogin] refuses them instead.
//     With a public --listen, `latchkey console` sets it, unless it has --allow-anonymous.
//   - A forwarded request is refused while Config.Hosts is empty. A request counts as forwarded if it has a header such
//     as Forwarded, Via, X-Real-IP or X-Forwarded-For, or uses HTTP/1.0, as nginx does by default. A proxy on the same
//     machine cannot be told from a local browser if it shows none of these signs and sends a loopback address as Host.
//   - A login session ends after 30 minutes without an open page, or when the password changes. There are at most 64
//     sessions. The console's own credentials serve a visitor only to show the members during an outage.
//   - Without a quorum no user can log in, so a visitor without a session sees which endpoints respond. Until the console
//     has learned that authentication is on, that visitor also sees the members' names and URLs, unless
//     Config.RequireLogin is set.
//   - Changes are POSTs, and are refused if they come from another site. Destructive changes ask first. The content
//     security policy allows no inline script or style, and nothing from another origin.
//   - Each change is logged as "console action", with the user, address, namespace, parameters (the first 50 ticked
//     rows), question, and result or error. The log has no payloads, and only the length of a key's value.
//   - Behind a proxy, the log has the proxy's address as "remote", and the header X-Forwarded-For as "forwarded_for". The
//     last address in that header is the one that the proxy saw. The visitor can forge the others.
//   - Data is shown as text. Control, bidirectional and zero-width space characters and invalid UTF-8 appear as Go
//     escapes (\n, \x00, \u202e) in pages, titles, questions and the log. Only the full view of a value or error keeps
//     its line breaks and tabs.
//
// # Actions
//
// The pages have these actions:
//
//	Queues        run now, cancel, pause, resume, redrive, delete, purge
//	Tenants       pause, resume, purge
//	Batches       retry, delete
//	Topics        seek, redrive, delete
//	Locks         request release, break
//	Elections     step down, hand over
//	Barriers      reset
//	Services      drain
//	Keys, Leases  create, edit, delete, revoke
//
// An action on selected rows first asks a question that counts them, and then changes only those. Its result says how
// many were already gone.
//
//   - A row stays ticked when an update moves it off the page.
//   - Jobs are followed by ID, so deleting a ready job stops it if it has started since the question.
//   - The redrive of one error's letters takes those that the page has counted. A job that has died since then, also
//     for a second time, stays dead. The log leaves out the error, which can quote a payload.
//   - An empty selection is refused, and so is an empty tenant. Finished jobs have no actions.
//   - In a seek, "latest" is the end at the time of the question. Running consumers change the question's counts until
//     it is answered. A bare number is refused, and so is a position in the future.
//   - "All" takes at most 250,000 rows and scans for at most 30 seconds. The question says if it stopped.
//   - A question can be answered once, within 10 minutes. Only the console that asked it knows it.
//   - Revoking a lease, resetting a barrier and requesting a release would also affect what has arrived since the
//     question. So they do nothing if a key, party or holder was added.
//   - A button or a question is void once its queue, batch, topic, group, dead letter, instance or candidate has been
//     replaced, or the cluster restored or re-created. That is checked just before the change, not in its transaction.
//   - An action stops at its first error, after 10 minutes, or when its page is closed. The result and the log say how
//     many rows it had changed. If a response from the cluster is lost, the result says that the outcome is unknown,
//     and more rows may have changed than it counts.
//   - Breaking a lock waits for the holder for the client's RequestTimeout and a second. The rest of a longer stop time
//     passes in the background.
//   - A redrive of messages waits while the topic has no room for their copies. It stops when no letter has found room
//     for the client's RequestTimeout, and keeps the other letters.
//   - Other jobs that a Producer has packed into the same key are not affected. Deleting only some jobs of a key takes
//     one transaction for each, so it is slow for thousands of jobs.
//
// # Reads
//
// Figures come from package [github.com/latchkey-go/latchkey/observe/sampler], and each login has its own sampler.
// All tabs of a visitor share their reads, and the state of a queue or topic is read at most every 2 seconds.
// In addition, open pages read:
//
//   - The overview: a few failed jobs and dead letters, for their errors.
//   - Jobs or keys: 50 rows, however many there are. For dead letters and finished jobs, the server sorts the keys of all
//     of them.
//   - Ready jobs: the workers' claims and the pauses, to say why the jobs wait.
//   - The tab Tenants: some keys of each tenant. They are read when the tab is opened, reloaded, searched or paged, and
//     after an action on the queue. Updates reuse the result, and the page shows its age.
//   - One tenant's dead letters or finished jobs: also the keys of the other tenants' ones, until the page is full.
//   - Dead letters by error: at most 10,000 letters. The counts are reused for a second per 1,000 letters, and the page
//     shows their age.
//   - A job that has moved or ended: the keys of its shard's delayed jobs. From 1,000 delayed jobs on, the page of
//     one that was opened from their list reads only that list's page, and links to the job's progress.
//   - A short job ID: the keys of all the queue's jobs, for at most 3 seconds.
//   - Batches: the counts of the first open ones of at most 10 sets. For the ended ones, the server sorts all that a
//     set keeps. That list is reused for a second per 10,000 batches, and the page shows its age.
//   - A batch: its counts, its follow-up and its first failures. While it is open, also 5 pending jobs in each of at
//     most 10 queues. The server counts the keys of the others, but does not send them.
//   - A job of a batch: that batch's state. For a list of dead letters, at most 5 batches.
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
	// RequireLogin refuses all visitors while the cluster has authentication disabled.
	// Set it if other machines can reach the console, and nothing else checks who they are.
	RequireLogin bool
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
	case wantsEvents(r):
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
