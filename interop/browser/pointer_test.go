package browser

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/console"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server/servertest"
)

const mouseMoved = "mouseMoved"

// rowScene is a table with actions. Its row "wanted" is above another one, so a row that comes or goes above it puts
// a different row in its place.
type rowScene struct {
	page, action string
	asks         bool
	// shift adds the row "other" above "wanted", or removes it from there.
	shift func()
	// check verifies that the action has changed "wanted" and nothing else.
	check func()
}

// TestClickDuringARefresh points at a button of each table that has actions, lets an update arrive, and clicks.
func TestClickDuringARefresh(t *testing.T) {
	ctx := startBrowser(t)
	c := connect(t, client.Config{Endpoints: servertest.One(t).Endpoints(), SessionTTL: time.Hour})
	base := serve(t, c, console.Config{})
	for name, newScene := range map[string]func(tab, *client.Client) rowScene{
		"dead jobs": deadJobRows, "delayed jobs": delayedJobRows, "dead letters": letterRows,
		"contenders": contenderRows, "candidates": candidateRows, "instances": instanceRows,
	} {
		t.Run(name, func(t *testing.T) {
			b := tab{t, ctx, base}
			s := newScene(b, c)
			b.open(s.page)
			b.see("main", "last")
			button := buttonOfWanted(s.action)
			x, y := b.point(button)
			b.awaitShift(s)
			b.see("#held", "Updates are paused")
			require.True(t, eval[bool](b, fmt.Sprintf("document.elementFromPoint(%v, %v) == %s", x, y, button)), "the button has moved")

			b.do(chromedp.MouseClickXY(x, y))
			if s.asks {
				b.click("dialog[open] [value=yes]")
			}
			b.wait("/^(?!Working)./.test(document.getElementById('toast').innerText)")
			require.Empty(t, eval[string](b, "document.querySelector('#toast.failed')?.innerText ?? ''"))
			s.check()
			b.do(chromedp.MouseEvent(mouseMoved, 1, 1))
			b.wait("pending === null && !document.getElementById('held').innerText")
		})
	}
	t.Run("escape", func(t *testing.T) {
		b := tab{t, ctx, base}
		s := deadJobRows(b, c.Namespace("escape/"))
		b.open(s.page + "&namespace=escape/")
		b.do(chromedp.MouseClickXY(b.point(buttonOfWanted("job-delete"))))
		b.wait("document.querySelector('dialog[open]')")
		b.do(chromedp.KeyEvent("\x1b"), chromedp.MouseEvent(mouseMoved, 1, 1))
		b.wait("!document.querySelector('dialog[open]')")
		s.shift()
		b.see("tbody", "other")
	})
	t.Run("focus", func(t *testing.T) {
		b := tab{t, ctx, base}
		s := deadJobRows(b, c.Namespace("focus/"))
		b.open(s.page + "&namespace=focus/")
		b.see("main", "last")
		b.do(chromedp.KeyEvent("\t")) // the focus counts only if the keyboard is in use
		b.wait(fmt.Sprintf("(e => (e.focus(), e.matches(':focus-visible')))(%s)", buttonOfWanted(s.action)))
		b.awaitShift(s)
		b.see("#held", "while a row has the focus")
		require.NotContains(t, eval[string](b, "document.querySelector('tbody').innerText"), "other")
		b.do(chromedp.KeyEvent("\r"))
		b.see("#toast", "back in the queue")
		s.check()
		b.see("tbody", "other")
	})
}

// buttonOfWanted returns a script that finds a button in the row "wanted".
func buttonOfWanted(action string) string {
	return fmt.Sprintf("[...document.querySelectorAll('tbody tr')].find(r => r.innerText.includes('wanted'))?.querySelector('[data-action=%s] button')", action)
}

// point moves the mouse onto an element. It follows the element until then, since updates may still move it.
func (b tab) point(element string) (x, y float64) {
	b.t.Helper()
	b.wait(element)
	for range 100 {
		at := eval[[2]float64](b, fmt.Sprintf("(e => (e.scrollIntoView({block: 'center'}), (r => [r.x + r.width / 2, r.y + r.height / 2])(e.getBoundingClientRect())))(%s)", element))
		b.do(chromedp.MouseEvent(mouseMoved, at[0], at[1]))
		if eval[bool](b, fmt.Sprintf("(e => e == pointed && e == document.elementFromPoint(%v, %v))(%s)", at[0], at[1], element)) {
			return at[0], at[1]
		}
	}
	require.Fail(b.t, "the pointer never reached "+element)
	return 0, 0
}

// awaitShift changes the rows, and returns when the tab has received the change, whether or not it shows it.
func (b tab) awaitShift(s rowScene) {
	b.t.Helper()
	const hasOther = `/> ?"?other"?</.test((pending?.body ?? document.querySelector('main').innerHTML).replaceAll('&#34;', '"'))`
	before := eval[bool](b, hasOther)
	s.shift()
	b.wait(fmt.Sprintf("%s != %t", hasOther, before))
}

// payloads returns the values of the jobs in a state.
func payloads(b tab, q *queue.Queue[string], state queue.State) (values []string) {
	for job, err := range q.Items(b.t.Context(), queue.Filter{State: state}) {
		require.NoError(b.t, err)
		values = append(values, string(job.Payload))
	}
	return values
}

func deadJobRows(b tab, c *client.Client) rowScene {
	q := must(queue.Open[string](b.t.Context(), c, "dead", queue.WithShards(1)))(b)
	bury(b, q, 1, "last")
	bury(b, q, 1, "wanted")
	return rowScene{
		page: "queue?name=dead&state=dead", action: "job-retry",
		shift: func() { bury(b, q, 1, "other") },
		check: func() { require.Equal(b.t, []string{`"wanted"`}, payloads(b, q, queue.Ready)) },
	}
}

func delayedJobRows(b tab, c *client.Client) rowScene {
	ctx := b.t.Context()
	q := must(queue.Open[string](ctx, c, "delayed", queue.WithShards(1)))(b)
	must(q.Enqueue(ctx, "wanted", queue.Delay(2*time.Hour)))(b)
	must(q.Enqueue(ctx, "last", queue.Delay(3*time.Hour)))(b)
	return rowScene{
		page: "queue?name=delayed&state=delayed", action: "job-cancel", asks: true,
		shift: func() { must(q.Enqueue(ctx, "other", queue.Delay(time.Hour)))(b) },
		check: func() { require.Equal(b.t, []string{`"other"`, `"last"`}, payloads(b, q, queue.Delayed)) },
	}
}

func letterRows(b tab, c *client.Client) rowScene {
	ctx := b.t.Context()
	topic := must(pubsub.Open[string](ctx, c, "t", pubsub.Unlimited(), pubsub.WithPartitions(1)))(b)
	g := topic.Group("g")
	require.NoError(b.t, g.Seek(ctx, pubsub.Earliest()))
	handled := make(chan string, 1)
	background(b, func(ctx context.Context) error {
		died := make(map[string]bool) // the messages have one key, so they are handled in turn
		return g.Run(ctx, func(ctx context.Context, m *pubsub.Msg[string]) error {
			if !died[m.Value] {
				died[m.Value] = true
				return pubsub.Discard(errors.New("refused"))
			}
			select {
			case handled <- m.Value:
			case <-ctx.Done():
			}
			return nil
		})
	})
	publish := func(value string) { must(topic.Publish(ctx, value, pubsub.Key("k")))(b) }
	publish("last")
	publish("wanted")
	return rowScene{
		page: "group?name=t&group=g", action: "letter-redrive",
		shift: func() { publish("other") },
		check: func() { require.Equal(b.t, "wanted", <-handled) },
	}
}

func contenderRows(b tab, c *client.Client) rowScene {
	ctx := b.t.Context()
	held := make(map[string]*lock.Held)
	for _, owner := range []string{"other", "wanted", "last"} {
		session := must(c.NewSession(ctx))(b)
		held[owner] = must(lock.NewRW(c, "l", lock.WithOwner(owner), lock.WithSession(session)).RLock(ctx))(b)
	}
	return rowScene{
		page: "lock?name=l", action: "lock-break", asks: true,
		shift: func() { require.NoError(b.t, held["other"].Release(ctx)) },
		check: func() {
			require.ErrorIs(b.t, held["wanted"].Check(ctx), lock.ErrLost)
			require.NoError(b.t, held["last"].Check(ctx))
		},
	}
}

func candidateRows(b tab, c *client.Client) rowScene {
	ctx := b.t.Context()
	b.open("election?name=e")
	stop := make(map[string]func())
	for _, id := range []string{"first", "other", "wanted", "last"} {
		e := election.New[string](c, "e", election.WithIdentity(id), election.WithSession(must(c.NewSession(ctx))(b)))
		stop[id] = background(b, func(ctx context.Context) error {
			return e.Run(ctx, "", func(ctx context.Context, _ *election.Leadership[string]) error {
				<-ctx.Done()
				return nil
			})
		})
		b.see("tbody", id)
	}
	return rowScene{
		page: "election?name=e", action: "election-hand-over", asks: true,
		shift: stop["other"],
		check: func() {
			b.do(chromedp.MouseEvent(mouseMoved, 1, 1))
			b.see(".tiles b", "wanted")
		},
	}
}

func instanceRows(b tab, c *client.Client) rowScene {
	ctx := b.t.Context()
	register := func(id string) {
		must(discovery.Register(ctx, c, discovery.Instance[string]{Service: "s", ID: id, Addr: "10.0.0.1:80"}))(b)
	}
	register("wanted")
	register("z-last")
	return rowScene{
		page: "service?name=s", action: "service-drain", asks: true,
		shift: func() { register("other") },
		check: func() {
			for _, in := range must(discovery.List[string](ctx, c, "s"))(b).Instances {
				require.Equal(b.t, in.ID == "wanted", in.State == discovery.Draining, in.ID)
			}
		},
	}
}
