package console

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// browser sends requests straight to a handler, as a browser on the same machine would.
type browser struct {
	t       *testing.T
	handler http.Handler
	cookies []*http.Cookie
}

func open(t *testing.T, c *client.Client, conf Config) *browser {
	ui := New(c, conf)
	t.Cleanup(ui.Close)
	return &browser{t: t, handler: ui}
}

func (b *browser) send(method, target, body string, edits ...func(*http.Request)) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, "/"+strings.TrimPrefix(target, "./"), strings.NewReader(body))
	r.Host, r.RemoteAddr = "localhost:2390", "127.0.0.1:50000"
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	for _, cookie := range b.cookies {
		r.AddCookie(cookie)
	}
	for _, edit := range edits {
		edit(r)
	}
	w := httptest.NewRecorder()
	b.handler.ServeHTTP(w, r)
	b.cookies = append(w.Result().Cookies(), b.cookies...)
	return w
}

func (b *browser) status(target string) int { return b.send(http.MethodGet, target, "").Code }

func (b *browser) page(target string) string {
	b.t.Helper()
	w := b.send(http.MethodGet, target, "")
	require.Equal(b.t, http.StatusOK, w.Code, "%s: %s", target, w.Body)
	return w.Body.String()
}

func (b *browser) post(target, body string, edits ...func(*http.Request)) int {
	return b.send(http.MethodPost, target, body, edits...).Code
}

// await repeats a request until its response has a status.
func (b *browser) await(target string, status int) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.t.Context(), 30*time.Second)
	defer cancel()
	for b.status(target) != status {
		require.True(b.t, backoff.Sleep(ctx, checkEvery/10), "%s never had status %d", target, status)
	}
}

func header(name, value string) func(*http.Request) {
	return func(r *http.Request) { r.Header.Set(name, value) }
}

func put(t *testing.T, c *client.Client, key, value string) client.Revision {
	res, err := c.Put(t.Context(), key, []byte(value))
	require.NoError(t, err)
	return res.Revision
}

func exists(t *testing.T, c *client.Client, key string) bool {
	res, err := c.Get(t.Context(), key)
	require.NoError(t, err)
	return res.Count > 0
}

func TestHostsAndRemoteAddresses(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t).Client()
		local, shared := open(t, c, Config{}), open(t, c, Config{Hosts: []string{" Console.Example:443"}})
		for _, test := range []struct {
			b            *browser
			host, remote string
			status       int
		}{
			{local, "localhost:2390", "127.0.0.1:1", 200},
			{local, "[::1]:2390", "[::1]:1", 200},
			{local, "127.0.0.1", "127.0.0.1:1", 200},
			{local, "rebound.example:2390", "127.0.0.1:1", 403},
			{local, "localhost.rebound.example", "127.0.0.1:1", 403},
			{local, "", "127.0.0.1:1", 403},
			{local, "localhost:2390", "192.0.2.1:1", 403},
			{shared, "console.example", "192.0.2.1:1", 200},
			{shared, "other.example", "192.0.2.1:1", 403},
		} {
			for _, target := range []string{"keys", "metrics"} {
				w := test.b.send(http.MethodGet, target, "", func(r *http.Request) { r.Host, r.RemoteAddr = test.host, test.remote })
				require.Equal(t, test.status, w.Code, "%s at %q from %s", target, test.host, test.remote)
				require.Contains(t, w.Header().Get("Content-Security-Policy"), "default-src 'none'")
			}
		}
	})
}

func TestRequireLogin(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx := t.Context()
		cluster := servertest.One(t)
		connect := func(user, password string) (*client.Client, error) {
			return client.New(client.Config{Endpoints: cluster.Endpoints(), Dialer: memnet.Dial, Username: user, Password: password})
		}
		root, err := connect("root", "secret")
		require.NoError(t, err)
		t.Cleanup(func() { _ = root.Close() })
		b := open(t, root, Config{RequireLogin: true, Login: connect})
		refusesEveryone := func() {
			b.await("keys", 403)
			for name := range pages {
				require.Equal(t, 403, b.status(name), name)
			}
			require.Contains(t, b.send(http.MethodGet, "metrics", "").Body.String(), "latchkey auth enable")
			require.Equal(t, 403, b.post("do?action=key-put&key=new&revision=0", ""))
			require.False(t, exists(t, root, "new"))
		}
		refusesEveryone()

		require.NoError(t, errors.Join(root.AddUser(ctx, "root", "secret"), root.GrantRole(ctx, "root", "root"), root.EnableAuth(ctx)))
		b.await("keys", 401)
		require.Equal(t, 303, b.post("login", "user=root&password=secret"))
		require.Equal(t, 200, b.status("keys"))

		require.NoError(t, root.DisableAuth(ctx))
		refusesEveryone()
	})
}

func TestChangesNeedAConfirmedSameOriginPost(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t).Client()
		b := open(t, c, Config{})
		target := fmt.Sprint("do?action=key-delete&key=k&revision=", put(t, c, "k", "v"))
		require.Equal(t, 405, b.status(target+"&confirmed=yes"))
		require.Equal(t, 403, b.post(target, "confirmed=yes", header("Sec-Fetch-Site", "cross-site")))
		require.Equal(t, 403, b.post(target, "confirmed=yes", header("Sec-Fetch-Site", "same-site")))
		require.Equal(t, 403, b.post(target, "confirmed=yes", header("Origin", "http://localhost:8080")))
		require.Equal(t, 403, b.post("login", "user=a", header("Origin", "http://other.example")))
		require.Equal(t, 409, b.post("do?action=key-delete&key=k&revision=1", "confirmed=yes"))
		require.Equal(t, 400, b.post("do?action=key-delete&key=k&revision=x", "confirmed=yes"))
		require.Equal(t, 400, b.post("do?action=unknown", ""))
		question := b.send(http.MethodPost, target, "")
		require.Equal(t, 428, question.Code)
		require.True(t, exists(t, c, "k"))

		form := regexp.MustCompile(`action="(\./do[^"]*)"`).FindStringSubmatch(question.Body.String())[1]
		require.Equal(t, 303, b.post(html.UnescapeString(form), "confirmed=yes", header("Sec-Fetch-Site", "same-origin")))
		require.False(t, exists(t, c, "k"))
	})
}

func TestReadOnly(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t).Client()
		b := open(t, c, Config{ReadOnly: true})
		revision := put(t, c, "k", "v")
		for name := range actions {
			require.Equal(t, 403, b.post(fmt.Sprintf("do?action=%s&key=k&revision=%d", name, revision), "confirmed=yes"), name)
		}
		require.NotContains(t, b.page("key?key=k"), "data-action")
		require.Equal(t, 403, b.status("edit?key=k"))
		require.Equal(t, revision, c.Seen())
	})
}

// Looking at something that does not exist must neither fail badly nor create it.
func TestPagesOfAnEmptyCluster(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t).Client()
		b := open(t, c, Config{})
		for name := range pages {
			for _, query := range []string{"", "?name=x&group=x&key=x&id=1&page=-4", "?name=a//%ff/&id=%00&state=x&page=99999999999&from=%ff&prefix=%ff"} {
				require.Less(t, b.status(name+query), 500, name+query)
			}
			if strings.HasSuffix(name, "s") {
				require.Contains(t, b.page(name), `class="empty"`, name)
			}
		}
		require.Equal(t, 404, b.status("unknown"))
		require.EqualValues(t, 1, c.Seen(), "nothing was written")
	})
}

func TestOverviewShowsVersions(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cluster := servertest.One(t)
		page := open(t, cluster.Client(), Config{}).page("")
		require.Contains(t, page, release.Version)
		require.Contains(t, page, fmt.Sprint("cluster version ", cluster.Member(0).ClusterVersion()))
	})
}

func TestMountedUnderAPath(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t).Client()
		put(t, c, "outside", "")
		put(t, c, "app/inside", "")
		foreign, err := c.Grant(t.Context(), time.Minute)
		require.NoError(t, err)
		b := open(t, c.Namespace("app/"), Config{})
		require.Equal(t, 404, b.post("do?action=lease-revoke&id="+foreign.ID.String(), "confirmed=yes"))
		for _, b.handler = range []http.Handler{b.handler, http.StripPrefix("/a/ui", b.handler)} {
			page := b.page("a/ui/keys")
			require.Contains(t, page, "inside")
			require.NotContains(t, page, "outside")
			require.NotRegexp(t, `(href|src|action)="(/|http)`, page)
			require.Contains(t, b.page("a/ui/console.js"), "EventSource")
		}
		require.Equal(t, "./ui/", b.send(http.MethodGet, "a/ui", "").Header().Get("Location"))
		for _, next := range []string{"//other.example/", "https://other.example/x", `/\other.example`, "%"} {
			require.Equal(t, "./", localLink(next))
		}
	})
}

func TestDataIsText(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t).Client()
		const key = "<b>\x1b\xff\u202e\r\n&key=x"
		put(t, c, key, "</textarea><script>x</script>")
		b := open(t, c, Config{})
		for _, target := range []string{"keys", link("key", "key", key), link("edit", "key", key)} {
			page := b.page(target)
			require.Contains(t, page, `&lt;b&gt;\x1b\xff\u202e\r`, target)
			require.Contains(t, page, "&lt;/textarea&gt;&lt;script&gt;", target)
			require.Contains(t, page, url.QueryEscape(key), "links keep every byte")
		}
		require.Equal(t, formatted{Kind: "JSON", Text: "{\n  \"a\": 1\n}", Size: 7}, format([]byte(`{"a":1}`)))
		const tricky = `{"a\":[":["<b>\\",-1.5e3,null,{}],"":""} `
		put(t, c, "json", tricky)
		pre := regexp.MustCompile(`(?s)<pre[^>]*>\n(.*)</pre>`).FindStringSubmatch(b.page("key?key=json"))[1]
		require.Contains(t, pre, `<span class="string">&#34;&lt;b&gt;\\&#34;</span>`)
		require.Equal(t, format([]byte(tricky)).Text, html.UnescapeString(regexp.MustCompile(`</?span[^>]*>`).ReplaceAllString(pre, "")))
		require.Equal(t, "JSON", format([]byte("\ufeff{}")).Kind)
		require.Equal(t, "mail", kindOf([]byte("\ufeff {\"kind\":\"mail\"}")))
		require.Equal(t, "binary", format([]byte{0, 1}).Kind)
		require.Equal(t, "text", format([]byte(strings.Repeat("[", 5000)+strings.Repeat("]", 5000))).Kind, "too deep to indent")
		require.Equal(t, "text", format([]byte(strings.Repeat("€", valueBytes))).Kind, "cut between characters")
	})
}

func TestVisitorsHaveTheirOwnPermissions(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := t.Context()
		cluster := servertest.One(t, servertest.WithConfig(func(conf *server.Config) { conf.Auth.BcryptCost = 4 }))
		connect := func(user, password string) (*client.Client, error) {
			return client.New(client.Config{Endpoints: cluster.Endpoints(), Dialer: memnet.Dial, Username: user, Password: password})
		}
		root, err := connect("root", "secret")
		require.NoError(t, err)
		t.Cleanup(func() { _ = root.Close() })
		for _, name := range []string{"open", "classified"} {
			put(t, root, name+"/key", name)
			_, lockErr := lock.New(root, name+"/lock").Acquire(ctx)
			_, queueErr := queue.Open[int](ctx, root, name)
			require.NoError(t, errors.Join(lockErr, queueErr))
		}
		anonymous := open(t, root, Config{Login: connect})
		require.Contains(t, anonymous.page("keys"), "classified")
		require.NoError(t, errors.Join(
			root.AddUser(ctx, "root", "secret"), root.GrantRole(ctx, "root", "root"), root.AddUser(ctx, "viewer", "view"), root.AddRole(ctx, "viewer"),
			root.GrantPermission(ctx, "viewer", client.Read, "open/", client.Prefix()), root.GrantPermission(ctx, "viewer", client.Read, "q/open/", client.Prefix()),
			root.GrantRole(ctx, "viewer", "viewer"), root.EnableAuth(ctx)))

		// The console's own client is root, which must help no visitor.
		const create = "do?action=key-put&key=open/new&revision=0"
		require.Equal(t, 401, anonymous.post(create, ""))
		for name := range pages {
			require.Equal(t, 401, anonymous.status(name), name)
		}
		require.Equal(t, 401, anonymous.status("metrics"))
		require.Equal(t, 403, open(t, root, Config{}).status("keys"))
		for _, wrong := range []string{"user=viewer&password=x", "user=unknown&password=x", "user=&password="} {
			require.Equal(t, 401, anonymous.post("login", wrong), wrong)
		}

		admin, viewer := &browser{t: t, handler: anonymous.handler}, &browser{t: t, handler: anonymous.handler}
		require.Equal(t, 303, admin.post("login", "user=root&password=secret"))
		require.Equal(t, 303, viewer.post("login", "user=viewer&password=view"))
		require.True(t, viewer.cookies[0].HttpOnly)
		require.Equal(t, http.SameSiteStrictMode, viewer.cookies[0].SameSite)
		for _, target := range []string{"", "keys", "locks", "queues", "metrics"} {
			require.Contains(t, admin.page(target), "classified", target)
			require.Contains(t, viewer.page(target), "open", target)
			require.NotContains(t, viewer.page(target), "classified", target)
		}
		require.Equal(t, 403, viewer.status("key?key=classified/key"))
		require.Equal(t, 403, viewer.status("watch"))
		require.Equal(t, 403, viewer.post(create, ""))
		require.Equal(t, 303, admin.post(create, ""))
		for password, status := range map[string]int{"view": 200, "wrong": 401} {
			require.Equal(t, status, anonymous.send(http.MethodGet, "metrics", "", func(r *http.Request) { r.SetBasicAuth("viewer", password) }).Code)
		}

		session := admin.cookies
		require.Equal(t, 303, admin.post("logout", ""))
		admin.cookies = session
		require.Equal(t, 401, admin.status("keys"))
		require.NoError(t, root.ChangePassword(ctx, "viewer", "changed"))
		viewer.await("locks", 401)
	})
}

// serve is httptest.NewServer for a bubble.
func serve(t *testing.T, handler http.Handler) *httptest.Server {
	web := &httptest.Server{Listener: memnet.Listen(t), Config: &http.Server{Handler: handler}}
	web.Start()
	web.Client().Transport.(*http.Transport).DialContext = memnet.DialContext
	return web
}

func openEvents(ctx context.Context, t *testing.T, web *httptest.Server, path string) io.Reader {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, web.URL+path, nil)
	require.NoError(t, err)
	r.Header.Set("Accept", "text/event-stream")
	res, err := web.Client().Do(r)
	require.NoError(t, err)
	t.Cleanup(func() { _ = res.Body.Close() })
	return res.Body
}

// awaitEvents returns a function that reads a stream until an event contains a text.
func awaitEvents(t *testing.T, stream io.Reader) func(text string) {
	lines := bufio.NewScanner(stream)
	return func(text string) {
		t.Helper()
		for !strings.Contains(lines.Text(), text) {
			require.True(t, lines.Scan(), "no event with %q", text)
		}
	}
}

func TestOutageIsShownWhileAPageIsRead(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		var armed, down atomic.Bool
		back := make(chan struct{})
		conf := conformance.Intercept(func(ctx context.Context, req, _ any, send func() error) error {
			if r, ok := req.(*pb.RangeRequest); ok && string(r.Key) == "shown/" && armed.CompareAndSwap(true, false) {
				down.Store(true)
				select {
				case <-back:
				case <-ctx.Done():
				}
				down.Store(false)
			}
			if down.Load() {
				return errors.New("no route")
			}
			return send()
		})
		conf.Endpoints = servertest.One(t).Endpoints()
		conf.Dialer = memnet.Dial
		c, err := client.New(conf)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, c.Close()) })
		put(t, c, "shown/greeting", "hello")
		web := serve(t, open(t, c, Config{}).handler)
		defer web.Close()
		ctx, cancel := context.WithTimeout(t.Context(), pageTimeout*2/3)
		defer cancel()

		await := awaitEvents(t, openEvents(ctx, t, web, "/keys?prefix=shown/"))
		await("hello")
		armed.Store(true)
		await(`"trouble":`)
		close(back)
		await("hello")
	})
}

func TestEventsFollowChangesAndOutages(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := servertest.One(t)
		c := cluster.Client()
		web := serve(t, open(t, c, Config{}).handler)
		defer web.Close()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var streams []io.Reader
		for range streamsMax + 1 {
			streams = append(streams, openEvents(ctx, t, web, "/keys"))
		}
		single, err := io.ReadAll(streams[streamsMax])
		require.NoError(t, err, "a further tab does not keep one of the browser's connections")
		require.Contains(t, string(single), "No keys")

		await := awaitEvents(t, streams[0])
		await("No keys")
		put(t, c, "greeting", "hello")
		await("hello")
		cluster.Kill(0)
		await(`"trouble":`)
		cluster.Restart(0)
		await("hello")
	})
}

func TestKeyTreePages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t).Client()
		var want []string
		for i := range 40 {
			name := fmt.Sprintf("%02d", i)
			_, err := c.Txn().Then(client.OpPut("t/"+name, nil), client.OpPut("t/"+name+"/a", nil), client.OpPut("t/"+name+"/b/c", nil)).Commit(t.Context())
			require.NoError(t, err)
			want = append(want, name, name+"/")
		}
		b := open(t, c, Config{})
		var got []string
		for next := []string{"", "keys?prefix=t/"}; next != nil; {
			page := b.page(html.UnescapeString(next[1]))
			for _, m := range regexp.MustCompile(`</svg>([^<]*)</a></td>`).FindAllStringSubmatch(page, -1) {
				got = append(got, m[1])
			}
			next = regexp.MustCompile(`rel="next" href="([^"]*)"`).FindStringSubmatch(page)
		}
		require.Equal(t, want, got)
	})
}
