package browser

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/console"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/certtest"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// The overview has to name an incident within noticeLimit. Failures and losses stay on it
// for about a minute after the last one, which clearLimit allows for.
const (
	noticeLimit = time.Minute
	clearLimit  = 2 * time.Minute
)

const allIsWell = "Nothing needs attention"

// TestDrills causes each kind of incident in a cluster of its own. The overview has to
// name it, one click has to show its cause, and afterwards nothing may need attention.
func TestDrills(t *testing.T) {
	t.Parallel()
	browser, turn := startBrowser(t), new(sync.Mutex)
	for name, run := range map[string]func(*drill){
		"failing jobs": failingJobs, "abandoned job": abandonedJob, "expired jobs": expiredJobs,
		"failing group": failingGroup, "abandoned message": abandonedMessage, "trimmed messages": trimmedMessages,
		"dead member": deadMember, "member that cannot be asked": unaskedMember, "start without a quorum": startWithoutQuorum,
		"old backup": oldBackup, "expiring certificate": expiringCertificate,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := &drill{tab{t: t, ctx: browser}, strings.ReplaceAll(name, " ", "-"), turn}
			run(d)
			d.healthy()
		})
	}
}

// drill is one incident. The drills mostly wait, so they run together; they poll over HTTP,
// and take turns at one tab, because a window for each would overload a small machine.
type drill struct {
	tab
	name string
	turn *sync.Mutex // held while the drill uses the tab
}

// watch serves a console, waits until it calls the cluster healthy, and returns c.
func (d *drill) watch(c *client.Client) *client.Client {
	d.base = serve(d.t, c, console.Config{})
	d.healthy()
	return c
}

func (d *drill) healthy() {
	d.t.Helper()
	d.await(clearLimit, allIsWell)
}

var markup = regexp.MustCompile(`<[^>]*>`)

// await returns when the text of the overview has all texts.
func (d *drill) await(limit time.Duration, texts ...string) {
	d.t.Helper()
	ctx, cancel := context.WithTimeout(d.t.Context(), limit)
	defer cancel()
	for {
		res, err := http.Get(d.base)
		require.NoError(d.t, err)
		body, err := io.ReadAll(res.Body)
		require.NoError(d.t, errors.Join(err, res.Body.Close()))
		page := markup.ReplaceAllString(string(body), "")
		if !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(page, text) }) {
			require.Equal(d.t, texts[0] == allIsWell, strings.Contains(page, allIsWell))
			return
		}
		require.True(d.t, backoff.Sleep(ctx, time.Second), "the overview never said %q: %s", texts, strings.Fields(page))
	}
}

// names waits for a finding that has all texts, and follows its link to a page that shows the cause.
func (d *drill) names(cause string, texts ...string) {
	d.t.Helper()
	d.await(noticeLimit, texts...)
	d.turn.Lock()
	defer d.turn.Unlock()
	finding := "[...document.querySelectorAll('#attention li')]"
	for _, text := range texts {
		finding += fmt.Sprintf(".filter(e => e.innerText.includes(%s))", quote(text))
	}
	d.open("")
	d.wait(finding + ".length")
	d.save("drill-" + d.name)
	d.wait(fmt.Sprintf("(e => e && (setTimeout(() => e.querySelector('a').click()), true))(%s[0])", finding))
	d.wait(fmt.Sprintf("!document.getElementById('attention') && (document.querySelector(':target') ?? document.querySelector('main')).innerText.includes(%s)", quote(cause)))
	d.save("drill-" + d.name + "-cause")
	d.do(chromedp.Navigate("about:blank"))
}

// failUntil returns errors until fixed is set: a rare one for the value 0, and a common one for all others.
func failUntil(fixed *atomic.Bool, value int) error {
	switch {
	case fixed.Load():
		return nil
	case value == 0:
		return errors.New("card expired")
	}
	return errors.New("gateway timed out")
}

func everySecond(int) time.Duration { return time.Second }

func failingJobs(d *drill) {
	c := d.watch(servertest.One(d.t).Client()).Namespace("shop/")
	q := must(queue.Open[int](d.t.Context(), c, "pay", queue.WithBackoff(everySecond), queue.WithMaxAttempts(1000)))(d.tab)
	var fixed atomic.Bool
	background(d.tab, func(ctx context.Context) error {
		return q.Run(ctx, func(_ context.Context, job *queue.Job[int]) error { return failUntil(&fixed, job.Value) })
	})
	for i := range 5 {
		must(q.Enqueue(d.t.Context(), i))(d.tab)
	}
	d.names("gateway timed out", "Queue pay in shop/ is failing", "gateway timed out")
	fixed.Store(true)
}

// hang returns a function that ignores its caller's context until release is called or the test ends.
func hang(d *drill) (block func() error, release func()) {
	ctx, release := context.WithCancel(d.t.Context())
	return func() error { <-ctx.Done(); return nil }, release
}

func abandonedJob(d *drill) {
	c := d.watch(servertest.One(d.t).Client())
	q := must(queue.Open[int](d.t.Context(), c, "render", queue.WithBackoff(everySecond), queue.WithMaxAttempts(1000)))(d.tab)
	block, release := hang(d)
	background(d.tab, func(ctx context.Context) error {
		return q.Run(ctx, func(context.Context, *queue.Job[int]) error { return block() })
	})
	must(q.Enqueue(d.t.Context(), 1, queue.Timeout(time.Second)))(d.tab)
	d.names("bandoned", "Queue render", "abandoned handler")
	release()
}

func expiredJobs(d *drill) {
	c := d.watch(servertest.One(d.t).Client())
	q := must(queue.Open[int](d.t.Context(), c, "codes"))(d.tab)
	for i := range 3 {
		must(q.Enqueue(d.t.Context(), i, queue.TTL(time.Millisecond)))(d.tab)
	}
	d.names("codes", "Queue codes has 3 jobs waiting and no worker")
	background(d.tab, func(ctx context.Context) error {
		return q.Run(ctx, func(context.Context, *queue.Job[int]) error { return nil })
	})
	d.names("xpired", "Queue codes has lost 3 jobs that expired")
}

// consume publishes n messages with a key each, and runs a group on them.
func consume(d *drill, n int, handle func(value int) error, opts ...pubsub.RunOption) {
	c := d.watch(servertest.One(d.t).Client())
	topic := must(pubsub.Open[int](d.t.Context(), c, "orders", pubsub.MaxMessages(100)))(d.tab)
	for i := range n {
		must(topic.Publish(d.t.Context(), i, pubsub.Key(fmt.Sprint(i))))(d.tab)
	}
	opts = append(opts, pubsub.WithBackoff(everySecond), pubsub.WithMaxAttempts(1000))
	background(d.tab, func(ctx context.Context) error {
		return topic.Group("billing").Run(ctx, func(_ context.Context, m *pubsub.Msg[int]) error { return handle(m.Value) }, opts...)
	})
}

func failingGroup(d *drill) {
	var fixed atomic.Bool
	consume(d, 5, func(value int) error { return failUntil(&fixed, value) })
	d.names("gateway timed out", "Group billing of orders is failing: 5 messages", "gateway timed out")
	fixed.Store(true)
}

func abandonedMessage(d *drill) {
	block, release := hang(d)
	consume(d, 1, func(int) error { return block() }, pubsub.WithTimeout(time.Second))
	d.names("bandoned", "Group billing of orders", "abandoned handler")
	release()
}

func trimmedMessages(d *drill) {
	ctx, c := d.t.Context(), d.watch(servertest.One(d.t).Client())
	topic := must(pubsub.Open[int](ctx, c, "clicks", pubsub.MaxMessages(2), pubsub.WithPartitions(1)))(d.tab)
	require.NoError(d.t, topic.Group("reports").Seek(ctx, pubsub.Earliest()))
	must(topic.Publish(ctx, 0))(d.tab)
	for _, err := range topic.Subscribe(ctx, pubsub.Durable("audit", pubsub.Earliest())) {
		require.NoError(d.t, err)
		break
	}
	for i := range 30 {
		must(topic.Publish(ctx, i))(d.tab)
		must(topic.Trim(ctx))(d.tab)
	}
	d.names("rimmed", "Group reports of clicks has lost", "retention deleted unread")
	d.names("audit", "Subscription audit of clicks has lost", "retention deleted unread")
	require.NoError(d.t, topic.Group("reports").Seek(ctx, pubsub.Latest()))
}

func deadMember(d *drill) {
	cluster := servertest.Three(d.t)
	d.watch(connect(d.t, client.Config{Endpoints: cluster.Endpoints()[:1]}))
	cluster.Kill(2)
	d.names("connection refused", "Member m2 does not respond", cluster.Endpoints()[2])
	cluster.Restart(2)
}

func unaskedMember(d *drill) {
	cluster := servertest.Three(d.t)
	c := d.watch(connect(d.t, client.Config{Endpoints: cluster.Endpoints(), DisableFallback: true}))
	require.NoError(d.t, c.SetEndpoints(cluster.Endpoints()[:2]...))
	d.names("restricted to its endpoints", "not seen", "Member m2 cannot be asked")
	require.NoError(d.t, c.SetEndpoints(cluster.Endpoints()...))
}

func startWithoutQuorum(d *drill) {
	cluster := servertest.Three(d.t)
	cluster.Kill(1)
	cluster.Kill(2)
	d.base = serve(d.t, connect(d.t, client.Config{Endpoints: cluster.Endpoints()[:1]}), console.Config{})
	d.names("connection refused", "Member m1 does not respond")
	d.names(cluster.Endpoints()[2], "Cluster has lost its quorum, with 2 of 3 voting members down")
	cluster.Restart(1)
	cluster.Restart(2)
}

func oldBackup(d *drill) {
	dir := filepath.Join(d.t.TempDir(), "backups")
	d.watch(servertest.One(d.t, servertest.WithConfig(func(conf *server.Config) {
		conf.Backups = server.Backups{Dir: dir, Interval: time.Second}
	})).Client())
	require.NoError(d.t, os.Rename(dir, dir+".unmounted"))
	d.names("backup failed", "Member m0 wrote its last backup")
	require.NoError(d.t, os.Rename(dir+".unmounted", dir))
}

func expiringCertificate(d *drill) {
	const day = 24 * time.Hour
	authority := certtest.New(d.t)
	issue := func(lifetime time.Duration) certtest.Pair {
		authority.Lifetime = lifetime
		return authority.Issue("member")
	}
	pair := issue(90 * day)
	cluster := servertest.One(d.t, servertest.WithConfig(func(conf *server.Config) {
		conf.ClientTLS = server.TLS{CertFile: pair.Cert, KeyFile: pair.Key}
	}))
	cluster.UseTLS(&tls.Config{RootCAs: authority.Pool()})
	d.watch(cluster.Client())
	issue(5*day + time.Hour)
	d.names("replace the file", "Member m0 has a certificate (clients) that expires in 5d")
	issue(90 * day)
}
