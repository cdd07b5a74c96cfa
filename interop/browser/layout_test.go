package browser

import (
	"context"
	"errors"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/console"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// layoutFaults is a script that lists what is too wide for its place, and the short names that take several lines in a wide window.
const layoutFaults = `[
	...[document.documentElement, ...document.querySelectorAll('.card, aside')]
		.filter(e => e.scrollWidth > e.clientWidth + 1)
		.map(e => (e.scrollWidth - e.clientWidth) + ' px too wide: ' + e.innerText.slice(0, 60)),
	...[...document.querySelectorAll('td > a, td > b')].filter(e => {
		const range = document.createRange();
		range.selectNodeContents(e.lastChild ?? e);
		return innerWidth > 820 && e.innerText.length <= 12 && new Set([...range.getClientRects()].map(r => Math.round(r.top))).size > 1;
	}).map(e => 'broken name: ' + e.innerText),
]`

// fits checks the layout of the open page in the window of a phone and of a laptop.
func (b tab) fits(name string) {
	b.t.Helper()
	for _, width := range []int64{390, 1280} {
		b.do(chromedp.EmulateViewport(width, 900))
		assert.Empty(b.t, eval[[]string](b, layoutFaults), "%s at %d px", name, width)
	}
}

func TestLongNames(t *testing.T) {
	// The name has no place at which a line may break.
	long := strings.Repeat("payments_reconciliation_", 4)
	ctx := t.Context()
	cluster := servertest.One(t, servertest.WithConfig(func(conf *server.Config) { conf.Name = long }))
	c := connect(t, client.Config{Endpoints: cluster.Endpoints(), SessionTTL: time.Hour})
	b := tab{t, startBrowser(t), serve(t, c, console.Config{})}
	session := func() *client.Session { return must(c.NewSession(ctx))(b) }

	lease := session().ID()
	must(c.Put(ctx, long+"/"+long, []byte(long), client.WithLease(lease)))(b)
	must(queue.Open[string](ctx, c.Namespace(long+"/"), long))(b)
	must(lock.New(c, "l"+long, lock.WithOwner(long), lock.WithInfo(long)).Acquire(ctx))(b)
	must(election.New[string](c, "e"+long, election.WithIdentity(long)).Campaign(ctx, long))(b)
	waiter := lock.New(c, "l"+long, lock.WithOwner(long), lock.WithSession(session()))
	standby := election.New[string](c, "e"+long, election.WithIdentity("standby"), election.WithSession(session()))
	background(b, func(ctx context.Context) error { return errorOf(waiter.Acquire(ctx)) })
	background(b, func(ctx context.Context) error { return errorOf(standby.Campaign(ctx, long)) })
	must(barrier.NewCyclic(c, "b"+long, 2, barrier.WithMember(long)).Join(ctx))(b)
	must(discovery.Register(ctx, c, discovery.Instance[string]{Service: "s" + long, ID: long, Addr: long, Zone: long, Version: long, Meta: long}))(b)
	q := must(queue.Open[string](ctx, c, long, queue.WithShards(1)))(b)
	require.NoError(t, q.KeepFinished(ctx, time.Hour, 100))
	bury(b, q, 2, long)
	require.NoError(t, q.Cancel(ctx, must(q.Enqueue(ctx, long, queue.Unique(long)))(b)))
	must(q.Enqueue(ctx, long, queue.Unique(long)))(b)
	background(b, func(ctx context.Context) error {
		return q.Run(ctx, func(context.Context, *queue.Job[string]) error { return queue.Retry(errors.New(long), time.Hour) })
	})
	background(b, func(ctx context.Context) error {
		return q.Cron(ctx, queue.Cron[string]{Name: long, Schedule: "@every 24h", Job: func(time.Time) string { return long }})
	})
	deadLetters(b, c, long, 1, long)

	for _, p := range []struct{ name, link, click, text string }{
		{"overview", "", "", "Group payments"},
		{"cluster", "cluster", "", "Peer URLs"},
		{"namespaces", "namespaces", "", long},
		{"namespace", "queues?namespace=*/", "", long},
		{"queues", "queues", "", long},
		{"retrying", "queue?name=*&state=retrying", "", "Run now"},
		{"dead", "queue?name=*&state=dead&q=*", "", "Redrive"},
		{"errors", "queue?name=*&state=dead", "", "By error"},
		{"finished", "queue?name=*&state=finished", "", "canceled"},
		{"finished-job", "queue?name=*&state=finished", "td a", "Unique key"},
		{"not-kept", "queue?name=*&state=finished&namespace=*/", "", "latchkey queue keep"},
		{"workers", "queue?name=*&state=workers", "", "pid"},
		{"cron", "queue?name=*&state=cron", "", "@every"},
		{"job", "queue?name=*&state=dead", "td a", "Last error"},
		{"topics", "topics", "", long},
		{"topic", "topic?name=*", "", long},
		{"messages", "topic?name=*&tab=messages", "", long},
		{"message", "topic?name=*&tab=messages", "td a", "Value"},
		{"group", "group?name=*&group=*", "", "Redrive"},
		{"letter", "group?name=*&group=*", "td a", "Last error"},
		{"locks", "locks", "", long},
		{"lock", "lock?name=l*", "", "waits #1"},
		{"elections", "elections", "", long},
		{"election", "election?name=e*", "", "Hand over"},
		{"barriers", "barriers", "", long},
		{"barrier", "barrier?name=b*", "", "Reset"},
		{"services", "services", "", long},
		{"service", "service?name=s*", "", "Drain"},
		{"keys", "keys?prefix=*/", "", long},
		{"key", "key?key=*/*", "", "Revision"},
		{"edit", "edit?key=*/*", "", "still at revision"},
		{"leases", "leases", "", long},
		{"lease", "lease?id=" + lease.String(), "", long},
	} {
		b.open(strings.ReplaceAll(p.link, "*", url.QueryEscape(long)))
		if p.click != "" {
			b.click(p.click)
			b.wait("!document.querySelector('.tabs, .tiles')")
		}
		b.see("main", p.text)
		b.fits(p.name)
		b.save("long-" + p.name)
	}
}

func errorOf[T any](_ T, err error) error { return err }
