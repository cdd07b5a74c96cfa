package browser

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/console"
	"github.com/latchkey-go/latchkey/internal/backoff"
)

const patience = 30 * time.Second

// serve mounts a console below a path, as a program would, and returns its URL.
func serve(t *testing.T, c *client.Client, conf console.Config) string {
	ui := console.New(c, conf)
	mux := http.NewServeMux()
	mux.Handle("/admin/ui/", ui)
	web := httptest.NewServer(mux)
	t.Cleanup(web.Close)
	t.Cleanup(ui.Close)
	return web.URL + "/admin/ui/"
}

// startBrowser returns the context of a browser's only tab.
func startBrowser(t *testing.T) context.Context {
	// The sandbox does not start as root, and the browser loads only the tests' own pages.
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.NoSandbox, chromedp.DisableGPU, chromedp.WSURLReadTimeout(time.Minute))
	allocator, stop := chromedp.NewExecAllocator(context.Background(), options...)
	t.Cleanup(stop)
	ctx, cancel := chromedp.NewContext(allocator)
	t.Cleanup(cancel)
	require.NoError(t, chromedp.Do(ctx, chromedp.EmulateViewport(1360, 900)))
	return ctx
}

// tab drives the browser for one test.
type tab struct {
	t    *testing.T
	ctx  context.Context
	base string
}

func (b tab) do(steps ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, patience)
	defer cancel()
	require.NoError(b.t, chromedp.Do(ctx, steps...))
}

func eval[T any](b tab, script string) T {
	b.t.Helper()
	v, err := chromedp.Run(b.ctx, chromedp.Evaluate[T](script))
	require.NoError(b.t, err, script)
	return v
}

func quote(s string) string {
	quoted, _ := json.Marshal(s) // a string always encodes
	return string(quoted)
}

func (b tab) open(page string) {
	b.t.Helper()
	b.do(chromedp.Navigate(b.base + page))
}

// wait returns when a script is true. It goes on across navigations.
func (b tab) wait(script string) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, patience)
	defer cancel()
	for ok := true; ok; ok = backoff.Sleep(ctx, 50*time.Millisecond) {
		if done, err := chromedp.Run(ctx, chromedp.Evaluate[bool]("document.readyState == 'complete' && !!("+script+")")); err == nil && done {
			return
		}
	}
	require.Fail(b.t, "never true: "+script, eval[string](b, "location.href + '\\n' + document.body.innerText"))
}

// see waits until an element that matches the selector shows the text.
func (b tab) see(selector, text string) {
	b.t.Helper()
	b.wait(fmt.Sprintf("[...document.querySelectorAll(%s)].some(e => e.checkVisibility() && e.innerText.includes(%s))", quote(selector), quote(text)))
}

// click waits for an element and clicks it, in one step, since rows come and go.
func (b tab) click(selector string) {
	b.t.Helper()
	b.wait(fmt.Sprintf("(e => e && !e.disabled && (setTimeout(() => e.click()), true))(document.querySelector(%s))", quote(selector)))
}

func (b tab) fill(selector, text string) {
	b.t.Helper()
	b.wait(fmt.Sprintf("(e => e && (e.value = %s, true))(document.querySelector(%s))", quote(text), quote(selector)))
}

// act clicks the first button of an action and waits for a message.
func (b tab) act(action, message string) {
	b.t.Helper()
	b.click(fmt.Sprintf("[data-action=%s] button", action))
	b.see("#toast", message)
}

// confirm is act for an action that must ask first.
func (b tab) confirm(action, message string) {
	b.t.Helper()
	b.click(fmt.Sprintf("[data-action=%s] button", action))
	b.click("dialog[open] [value=yes]")
	b.see("#toast", message)
}

func (b tab) screenshot() []byte {
	png, err := chromedp.Run(b.ctx, chromedp.CaptureScreenshot())
	require.NoError(b.t, err)
	return png
}

// demoPages has every page, with something that it shows of the demo.
var demoPages = []struct{ name, link, click, text string }{
	{"overview", "", "", "node-3"},
	{"cluster", "", "#members td a", "Peer URLs"},
	{"queues", "queues", "", "thumbnails"},
	{"queue", "queue?name=thumbnails", "", "@example.com"},
	{"queue-dead", "queue?name=emails&state=dead", "", "550 mailbox"},
	{"queue-finished", "queue?name=exports&state=finished", "", "exports/refunds.csv"},
	{"queue-not-kept", "queue?name=webhooks&state=finished", "", "latchkey queue keep webhooks"},
	{"queue-delayed", "queue?name=emails&state=delayed", "", " UTC"},
	{"queue-key", "queue?name=exports&q=export/orders", "", "key export/orders"},
	{"job-progress", "queue?name=exports&q=export/orders", "td a", `"done": `},
	{"job-finished", "queue?name=exports&state=finished", "td a", `"file": `},
	{"queue-workers", "queue?name=emails&state=workers", "", "pid"},
	{"queue-cron", "queue?name=emails&state=cron", "", "sales-report"},
	{"job", "queue?name=emails&state=dead", "td a", `"customer": "`},
	{"batches", "batches", "", "album-"},
	{"batch", "batch?name=albums&id=album-1", "", "invalid JPEG"},
	{"topics", "topics", "", "analytics"},
	{"topic", "topic?name=orders", "", "shipping"},
	{"tail", "topic?name=orders&tab=tail", "", "@example.com"},
	{"group", "group?name=orders&group=billing", "", "Handled up to"},
	{"letter", "group?name=orders&group=billing", "td a", `"cents": `},
	{"locks", "locks", "", "carrier-api"},
	{"no-locks", "locks?q=nothing", "", "Nothing matches"},
	{"lock", "lock?name=db/migration", "", "waits #3"},
	{"semaphore", "lock?name=carrier-api", "", "of 2"},
	{"elections", "elections", "", "scheduler"},
	{"election", "election?name=scheduler", "", "app-4.example"},
	{"barriers", "barriers", "", "3 of 4"},
	{"barrier", "barrier?name=search/reindex", "", "app-4"},
	{"services", "services", "", "pricing"},
	{"service", "service?name=checkout", "", "app-3.example"},
	{"members", "service?name=pricing&kind=membership", "", "cores"},
	{"keys", "keys?prefix=config/", "", "features/"},
	{"key", "key?key=config/checkout", "", `"currency": "EUR"`},
	{"binary", "key?key=config/logo.png", "", "89 50 4e 47"},
	{"edit", "edit?key=config/banner", "", "still at revision"},
	{"watch", "watch?prefix=stats/", "", "stats/orders"},
	{"leases", "leases", "", "of 10s"},
	{"lease", "leases", "td a", "Revoke"},
}

// eachPage opens every page of the demo in a wide window.
func (b tab) eachPage(visit func(name string)) {
	for _, p := range demoPages {
		b.do(chromedp.EmulateViewport(1360, 900))
		if b.open(p.link); p.click != "" {
			b.click(p.click)
		}
		b.see("main", p.text)
		visit(p.name)
	}
}
