package browser

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/console"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestConsole(t *testing.T) {
	t.Parallel()
	c := startDemo(t)
	ctx, base := startBrowser(t), serve(t, c, console.Config{})
	for _, test := range []struct {
		name string
		run  func(tab, *client.Client)
	}{
		{"every page", everyPage}, {"keyboard", keyboard}, {"locks", lockActions}, {"elections", electionActions},
		{"barriers and services", barrierAndServiceActions}, {"queues", queueActions}, {"topics", topicActions},
		{"keys", keyActions}, {"live", liveUpdate}, {"hostile text", hostileText}, {"login", login},
		{"failures", failures},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(tab{t, ctx, base}, c) })
	}
}

// must returns a function that unwraps a result.
func must[T any](v T, err error) func(tab) T {
	return func(b tab) T {
		b.t.Helper()
		require.NoError(b.t, err)
		return v
	}
}

// background runs f until the returned function is called or the test ends.
func background(b tab, f func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(b.t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = f(ctx)
	}()
	stop = func() { cancel(); <-done }
	b.t.Cleanup(stop)
	return stop
}

func everyPage(b tab, _ *client.Client) {
	b.eachPage(func(name string) {
		b.do(chromedp.EmulateViewport(390, 800))
		require.LessOrEqual(b.t, eval[int](b, "document.documentElement.scrollWidth"), 390, "%s is wider than a phone", name)
	})
	b.do(chromedp.EmulateViewport(1360, 900))
}

func keyboard(b tab, _ *client.Client) {
	b.open("")
	b.do(chromedp.KeyEvent("4"))
	b.see("h1", "Locks")
	b.do(chromedp.KeyEvent("/"))
	b.fill(":focus", "migr")
	b.do(chromedp.KeyEvent("\r"))
	b.wait("location.search == '?q=migr' && document.querySelectorAll('tbody tr').length == 1")
	const background = "getComputedStyle(document.body).backgroundColor"
	light := eval[string](b, background)
	b.click("#theme")
	b.wait(background + " != " + quote(light))
	b.open("")
	require.NotEqual(b.t, light, eval[string](b, background), "the theme is remembered")
}

func lockActions(b tab, c *client.Client) {
	ctx := b.t.Context()
	held := must(lock.New(c, "manual/lock").Acquire(ctx))(b)
	b.open("lock?name=manual/lock")
	b.confirm("lock-request", "Release requested")
	require.Equal(b.t, "operator (console)", (<-held.ReleaseRequested()).By)

	b.click("[data-action=lock-break] button")
	b.click("dialog[open] [value='']")
	b.wait("!document.querySelector('dialog[open]')")
	require.NoError(b.t, held.Check(ctx), "going back changes nothing")

	// The holder changes while the question is open: its successor must stay.
	b.click("[data-action=lock-break] button")
	b.see("dialog", fmt.Sprintf("token %d", held.Token()))
	require.NoError(b.t, held.Release(ctx))
	held = must(lock.New(c, "manual/lock", lock.WithOwner("successor")).Acquire(ctx))(b)
	b.see("main", "successor")
	b.click("dialog[open] [value=yes]")
	b.see("#toast.failed", "not held")
	require.NoError(b.t, held.Check(ctx))

	b.confirm("lock-break", "Lock broken")
	require.ErrorIs(b.t, held.Check(ctx), lock.ErrLost)
	b.see("main", "The lock is free")
}

func electionActions(b tab, c *client.Client) {
	leader := func() string { return must(election.New[string](c, "scheduler").Leader(b.t.Context()))(b).ID }
	first := leader()
	b.open("election?name=scheduler")
	b.confirm("election-step-down", "stepped down")
	b.wait("!['–', " + quote(first) + "].includes(document.querySelector('.tiles b').innerText) && document.querySelectorAll('tbody tr').length == 4")
	require.NotEqual(b.t, first, leader())

	b.click("tbody tr:last-child button")
	b.see("dialog", "hand over to "+first)
	b.click("dialog[open] [value=yes]")
	b.see(".tiles b", first)
	require.Equal(b.t, first, leader())
}

func barrierAndServiceActions(b tab, c *client.Client) {
	ctx := b.t.Context()
	b.open("barrier?name=deploy/v42-ready")
	b.confirm("barrier-reset", "Latch reset")
	latch := must(barrier.Inspect(ctx, c, "deploy/v42-ready"))(b)
	require.Equal(b.t, 4, latch.Needed-latch.Arrived)

	party := must(barrier.NewCyclic(c, "manual/barrier", 2).Join(ctx))(b)
	b.open("barrier?name=manual/barrier")
	b.confirm("barrier-reset", "Barrier reset")
	_, err := party.Await(ctx)
	require.Error(b.t, err)

	b.open("service?name=search")
	b.confirm("service-drain", "draining")
	require.Equal(b.t, discovery.Draining, must(discovery.List[struct{}](ctx, c, "search"))(b).Instances[0].State)
}

// bury enqueues n jobs and sends them to the dead letters.
func bury(b tab, q *queue.Queue[string], n int, text string) {
	for range n {
		must(q.Enqueue(b.t.Context(), text, queue.Header(text, text), queue.Group(text)))(b)
	}
	for job, err := range q.Jobs(b.t.Context()) {
		require.NoError(b.t, err)
		require.NoError(b.t, job.Finish(b.t.Context(), queue.Discard(errors.New(text))))
		if n--; n == 0 {
			return
		}
	}
}

func queueActions(b tab, c *client.Client) {
	ctx := b.t.Context()
	q := must(queue.Open[string](ctx, c, "manual", queue.WithShards(2)))(b)
	expect := func(ready, delayed, dead int) {
		b.t.Helper()
		st := must(q.Stats(ctx))(b)
		require.Equal(b.t, [3]int{ready, delayed, dead}, [3]int{st.Ready, st.Delayed, st.Dead})
	}
	rows := func(n int) { b.wait(fmt.Sprint("document.querySelectorAll('tbody tr').length == ", n)) }
	bury(b, q, 4, "failed")
	b.open("queue?name=manual&state=dead")
	b.act("job-retry", "back in the queue")
	expect(1, 0, 3)
	rows(3)
	b.confirm("job-delete", "deleted")
	expect(1, 0, 2)
	b.confirm("queue-redrive", "2 dead letters")
	expect(3, 0, 0)

	must(q.Enqueue(ctx, "later", queue.Delay(time.Hour)))(b)
	b.open("queue?name=manual&state=delayed")
	b.act("job-run", "ready to run")
	expect(4, 0, 0)
	b.open("queue?name=manual")
	b.confirm("job-cancel", "cancelled")
	expect(3, 0, 0)

	must(q.EnqueueBatch(ctx, make([]queue.Item[string], 50)...))(b)
	b.click("a[rel=next]")
	b.wait("location.search.includes('from=')")
	rows(3)
	b.confirm("queue-pause", "paused")
	require.True(b.t, must(q.Stats(ctx))(b).Paused)
	b.act("queue-resume", "resumed")
	require.False(b.t, must(q.Stats(ctx))(b).Paused)
	b.confirm("queue-purge", "53 ready jobs deleted")
	expect(0, 0, 0)
}

// deadLetters makes a topic whose group has n dead letters and no member.
func deadLetters(b tab, c *client.Client, name string, n int, text string) *pubsub.Group[string] {
	topic := must(pubsub.Open[string](b.t.Context(), c, name, pubsub.MaxMessages(100), pubsub.WithPartitions(1)))(b)
	for range n {
		must(topic.Publish(b.t.Context(), text, pubsub.Key(text)))(b)
	}
	g := topic.Group(name)
	defer background(b, func(ctx context.Context) error {
		return g.Run(ctx, func(context.Context, *pubsub.Msg[string]) error { return pubsub.Discard(errors.New(text)) })
	})()
	b.open("group?" + url.Values{"name": {name}, "group": {name}}.Encode())
	b.see("h2 .badge", fmt.Sprint(n))
	return g
}

func topicActions(b tab, c *client.Client) {
	ctx := b.t.Context()
	g := deadLetters(b, c, "manual", 2, "failed")
	expect := func(lag, dead int64) {
		b.t.Helper()
		require.Equal(b.t, [2]int64{lag, dead}, [2]int64{must(g.Lag(ctx))(b).Messages, must(g.DeadCount(ctx))(b)})
	}
	b.act("letter-redrive", "published again")
	expect(1, 1)
	b.wait("document.querySelectorAll('.stack tbody tr').length == 1")
	b.confirm("letter-purge", "deleted")
	expect(1, 0)
	b.fill("[name=to]", "yesterday")
	b.act("group-seek", `position "yesterday"`)
	b.fill("[name=to]", "earliest")
	b.confirm("group-seek", "moved")
	expect(3, 0)
}

func keyActions(b tab, c *client.Client) {
	ctx := b.t.Context()
	value := func() string { return string(must(c.GetOne(ctx, "manual/key"))(b).Value) }
	b.open("edit")
	b.fill("[name=key]", "manual/key")
	b.fill("textarea", "\nfirst\nline")
	b.act("key-put", "Saved")
	require.Equal(b.t, "\nfirst\nline", value())

	b.click("#edit")
	b.wait(`document.querySelector('textarea')?.value == '\nfirst\nline'`)
	b.fill("textarea", "mine")
	lease := must(c.Grant(ctx, time.Minute))(b).ID
	must(c.Put(ctx, "manual/key", []byte("a\r\n"), client.WithLease(lease)))(b)
	b.act("key-put", "has changed")
	require.Equal(b.t, "a\r\n", value())
	require.Equal(b.t, "mine", eval[string](b, "document.querySelector('textarea').value"), "the visitor's text is kept")

	b.open("edit?key=manual/key")
	b.wait("document.querySelector('textarea').value == '61 0d 0a'")
	b.fill("textarea", "ff 00")
	b.act("key-put", "Saved")
	require.Equal(b.t, "\xff\x00", value())
	require.Equal(b.t, lease, must(c.GetOne(ctx, "manual/key"))(b).Lease)
	b.confirm("key-delete", "Key deleted")
	require.Empty(b.t, must(c.Get(ctx, "manual/key"))(b).KVs)

	b.open("lease?id=" + lease.String())
	b.confirm("lease-revoke", "revoked")
	require.NotContains(b.t, must(c.Leases(ctx))(b), lease)
}

func liveUpdate(b tab, c *client.Client) {
	b.open("keys?prefix=live/")
	b.see("main", "No keys")
	b.do(chromedp.KeyEvent("/"), chromedp.KeyEvent("typed"))
	must(c.Put(b.t.Context(), "live/new", []byte("just written")))(b)
	b.see("main", "just written")
	require.Contains(b.t, eval[string](b, "document.activeElement.value"), "typed", "an update keeps focus and input")
}

// hostileText puts markup into every field, and follows every link of a console for them.
func hostileText(b tab, c *client.Client) {
	const text = `"'><img id=injected src=x onerror=alert(1)>`
	ctx := b.t.Context()
	c = c.Namespace("hostile" + text)
	b.base = serve(b.t, c, console.Config{})
	must(c.Put(ctx, text+"/"+text, []byte("</textarea></pre>"+text)))(b)
	must(lock.New(c, "l"+text, lock.WithOwner(text), lock.WithInfo(text)).Acquire(ctx))(b)
	require.NoError(b.t, lock.RequestRelease(ctx, c, "l"+text, lock.Request{By: text, Reason: text}))
	must(election.New[string](c, "e"+text, election.WithIdentity(text)).Campaign(ctx, text))(b)
	must(barrier.NewCyclic(c, "b"+text, 2, barrier.WithMember(text)).Join(ctx))(b)
	must(discovery.Register(ctx, c, discovery.Instance[string]{Service: "s" + text, ID: text, Addr: text, Zone: text, Version: text, Meta: text}))(b)
	bury(b, must(queue.Open[string](ctx, c, text, queue.WithShards(1)))(b), 1, text)
	deadLetters(b, c, text, 1, text)
	b.open("")
	b.see("#attention", "Queue "+text)

	key := url.QueryEscape(text + "/" + text)
	todo := []string{b.base, b.base + "key?key=" + key, b.base + "edit?key=" + key, b.base + "locks?q=" + key, b.base + "job?name=" + key}
	seen, shown := map[string]bool{}, map[string]bool{}
	for ; len(todo) > 0; todo = todo[1:] {
		u := must(url.Parse(todo[0]))(b)
		namespace, page := path.Split(strings.TrimPrefix(u.Path, "/admin/ui/"))
		// One page of each kind and tab is enough, and one more in a namespace that has the text in its name.
		if kind := fmt.Sprint(page, strings.Contains(namespace, "injected"), u.Query()["state"], u.Query()["tab"], u.Query().Has("id"), u.Query().Has("q")); !seen[kind] {
			seen[kind] = true
			b.do(chromedp.Navigate(todo[0]))
			require.False(b.t, eval[bool](b, "!!document.querySelector('#injected, [onerror]')"), todo[0])
			shown[namespace+page] = shown[namespace+page] || strings.Contains(eval[string](b, "document.querySelector('main').innerText"), text)
			todo = append(todo, eval[[]string](b, "[...document.links].filter(a => a.origin == location.origin).map(a => a.href)")...)
		}
	}
	for _, page := range strings.Fields("queues queue job topics topic group letter locks lock elections election barriers barrier services service keys key edit lease") {
		require.True(b.t, shown[page], "%s shows the text as it is", page)
	}
	b.open("watch")
	must(c.Put(ctx, text, []byte(text)))(b)
	b.see("td.main", text)
	require.False(b.t, eval[bool](b, "!!document.querySelector('#injected')"), "in a live update")
}

func login(b tab, _ *client.Client) {
	ctx := b.t.Context()
	cluster := servertest.One(b.t, servertest.WithConfig(func(conf *server.Config) { conf.Auth.BcryptCost = 4 }))
	connect := func(user, password string) (*client.Client, error) {
		return client.New(client.Config{Endpoints: cluster.Endpoints(), Username: user, Password: password})
	}
	root := must(connect("root", "secret"))(b)
	b.t.Cleanup(func() { _ = root.Close() })
	must(root.Put(ctx, "public/a", []byte("readable")))(b)
	require.NoError(b.t, errors.Join(
		root.AddUser(ctx, "root", "secret"), root.GrantRole(ctx, "root", "root"), root.AddUser(ctx, "viewer", "view"), root.AddRole(ctx, "viewer"),
		root.GrantPermission(ctx, "viewer", client.Read, "public/", client.Prefix()), root.GrantRole(ctx, "viewer", "viewer"), root.EnableAuth(ctx)))
	b.base = serve(b.t, root, console.Config{Login: connect})

	b.open("key?key=public/a")
	for _, attempt := range [][2]string{{"wrong", "Wrong user name or password"}, {"view", "readable"}} {
		b.fill("[name=user]", "viewer")
		b.fill("[name=password]", attempt[0])
		b.click("main button")
		b.see("main", attempt[1])
		b.save("login-" + attempt[0])
	}
	b.confirm("key-delete", "permission denied")
	b.save("denied")
	must(root.GetOne(ctx, "public/a"))(b)
	b.click("#logout")
	b.see("h1", "Log in")
}

// failures kills the leader under an open page, and then the majority.
func failures(b tab, _ *client.Client) {
	cluster := servertest.Three(b.t)
	b.base = serve(b.t, cluster.Client(), console.Config{})
	b.open("")
	b.see("#members", "leader")
	leader := cluster.Leader()
	cluster.Kill(leader)
	b.see("#attention", "does not respond")
	b.wait("document.querySelector('[data-role=down]') && document.querySelector('[data-role=leader]') && document.getElementById('trouble').hidden")
	cluster.Kill((leader + 1) % 3)
	b.see("#trouble", "unreachable")
	b.wait("document.querySelectorAll('[data-role=down]').length == 2")
	require.NotContains(b.t, eval[string](b, "document.body.innerText"), "Ready jobs", "what is unknown is not shown as zero")
	b.save("outage")
	b.open("queues")
	b.see("main", "Waiting for the cluster")
	b.save("outage-unseen-page")
}
