package console

import (
	"context"
	"errors"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// populate gives a namespace a queue, a topic, a lock and a key, whose contents name it.
func populate(t *testing.T, c *client.Client, text string) {
	ctx := t.Context()
	q, queueErr := queue.Open[string](ctx, c, "mail", queue.WithShards(1))
	topic, topicErr := pubsub.Open[string](ctx, c, "news", pubsub.Unlimited(), pubsub.WithPartitions(1))
	_, lockErr := lock.New(c, "db", lock.WithOwner(text)).Acquire(ctx)
	require.NoError(t, errors.Join(queueErr, topicErr, lockErr))
	_, queueErr = q.Enqueue(ctx, text)
	_, topicErr = topic.Publish(ctx, text)
	require.NoError(t, errors.Join(queueErr, topicErr, topic.Group("g").Seek(ctx, pubsub.Earliest())))
	put(t, c, "key", text)
}

func TestNamespaceDirectories(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		require.Equal(t, "ns=shop~eu~/", namespaceDir("shop/eu/"))
		for _, namespace := range []string{"", "shop", "..", "/", "a~=2F%2F+ b?#\\;", "\x00\xff€"} {
			dir := namespaceDir(namespace)
			require.Regexp(t, `^(ns=[-\w.~=]+/)?$`, dir)
			got, err := namespaceOf(httptest.NewRequest(http.MethodGet, "/admin/"+dir+"queues", nil))
			require.NoError(t, err)
			require.Equal(t, namespace, got)
		}
		b := open(t, servertest.One(t).Client(), Config{})
		for _, dir := range []string{"ns=/", "ns=a=/", "ns=a=zz/"} {
			require.Equal(t, 400, b.status(dir+"keys"), dir)
			require.Equal(t, 400, b.post(dir+"do?action=key-put&key=k&revision=0", ""), dir)
		}
		require.Equal(t, "./ns=a~/keys?prefix=b", b.send(http.MethodGet, "keys?prefix=b&namespace=a/", "").Header().Get("Location"))
		require.Equal(t, "./ns=a~/", b.send(http.MethodGet, "admin/ns=a~", "").Header().Get("Location"))
		require.Equal(t, "./ns=a~/?show=all", b.send(http.MethodGet, "ns=a~?show=all", "").Header().Get("Location"))
		require.Equal(t, "../", b.send(http.MethodGet, "ns=a~/?namespace=", "").Header().Get("Location"))
	})
}

// Every page that can be reached from a namespace's overview shows that namespace only,
// and its links and forms stay there.
func TestPagesStayInTheirNamespace(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t).Client()
		populate(t, c, "of-the-root")
		populate(t, c.Namespace("shop/"), "of-the-shop")
		b := open(t, c, Config{})
		for _, target := range []string{"locks", "queue?name=mail", "key?key=key"} { // these must not share renderings
			require.Contains(t, b.page(target), "of-the-root")
			require.Contains(t, b.page("ns=shop~/"+target), "of-the-shop")
		}
		links := regexp.MustCompile(`<(a|form)([^>]*) (?:href|action)="([^"#][^"]*)"`)
		seen := map[string]bool{"": true, "namespaces": true}
		for todo := []string{""}; len(todo) > 0; todo = todo[1:] {
			page := b.page("ns=shop~/" + todo[0])
			require.NotContains(t, page, "of-the-root", todo[0])
			for _, m := range links.FindAllStringSubmatch(page, -1) {
				target := strings.TrimPrefix(html.UnescapeString(m[3]), "./")
				name, _, _ := strings.Cut(target, "?")
				if !strings.Contains(m[2], "brand") && !strings.Contains(m[2], "runbook") {
					require.NotContains(t, name, "/", "%s on %s", m[0], todo[0])
				}
				if _, ok := pages[name]; ok && m[1] == "a" && !seen[name] {
					seen[name], todo = true, append(todo, target)
				}
			}
		}
		require.Subset(t, seen, map[string]bool{"queue": true, "job": true, "topic": true, "group": true, "lock": true, "key": true, "lease": true})
	})
}

func TestActionsAndStreamsStayInTheirNamespace(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t).Client()
		b := open(t, c.Namespace("base/"), Config{})
		web := serve(t, b.handler)
		defer web.Close()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		b.page("watch") // the root has a feed of the same name
		await := awaitEvents(t, openEvents(ctx, t, web, "/ns=shop~/watch"))
		await("Waiting for changes")
		done := b.send(http.MethodPost, "ns=shop~/do?action=key-put&key=k&revision=0", "value=v")
		require.Equal(t, "./key?key=k", done.Header().Get("Location"))
		require.Equal(t, []bool{true, false}, []bool{exists(t, c, "base/shop/k"), exists(t, c, "base/k")})
		await("key?key=k")

		question := b.send(http.MethodPost, fmt.Sprint("ns=shop~/do?action=key-delete&key=k&revision=", c.Seen()), "")
		require.Contains(t, question.Body.String(), "<b>base/shop/</b>")
	})
}

func TestListsLeadToOtherNamespaces(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t).Client()
		populate(t, c.Namespace("shop/"), strings.Repeat("x", 100))
		populate(t, c.Namespace("<b>\x1b"), "")
		for i := range 300 {
			put(t, c, fmt.Sprint("plain/", i), strings.Repeat("x", 1000))
		}
		b := open(t, c, Config{})
		b.page("locks") // waits for the scan
		require.Contains(t, b.page("queues"), `href="./ns=shop~/queues"`)
		require.Contains(t, b.page("topics"), `href="./ns==3Cb=3E=1B/topics">&lt;b&gt;\x1b`)
		require.NotContains(t, b.page("ns=shop~/queues"), "other namespaces")
		page := b.page("ns=shop~/namespaces")
		require.Regexp(t, `href="../ns=shop~/">shop/</a> <span class="badge good">chosen`, page)
		require.Regexp(t, `href="../ns=plain~/">plain/</a></td><td class="n wide">300</td>.*≈ </span>370.\d KiB`, page)
		require.NotContains(t, page, `\x1bq/`, "a directory in a namespace is not listed again")
		require.Contains(t, b.page("metrics"), `latchkey_queue_jobs{namespace="shop/",queue="mail",state="ready"} 1`)
	})
}

// A browser limits the cookie to the directory that the login was posted to.
func TestLoginFromANamespace(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := t.Context()
		cluster := servertest.One(t, servertest.WithConfig(func(conf *server.Config) { conf.Auth.BcryptCost = 4 }))
		c := cluster.Client()
		populate(t, c.Namespace("shop/"), "of-the-shop")
		populate(t, c.Namespace("classified/"), "classified")
		require.NoError(t, errors.Join(
			c.AddUser(ctx, "root", "secret"), c.GrantRole(ctx, "root", "root"), c.AddUser(ctx, "ann", "pw"), c.AddRole(ctx, "shop"),
			c.GrantPermission(ctx, "shop", client.Read, "shop/", client.Prefix()), c.GrantRole(ctx, "ann", "shop"), c.EnableAuth(ctx)))
		web := serve(t, open(t, c, Config{Login: func(user, password string) (*client.Client, error) {
			return client.New(client.Config{Endpoints: cluster.Endpoints(), Dialer: memnet.Dial, Username: user, Password: password})
		}}).handler)
		defer web.Close()
		tab := web.Client()
		tab.Jar, _ = cookiejar.New(nil) // it cannot fail
		var at *url.URL
		read := func(method, target string, form url.Values) string {
			r, err := http.NewRequestWithContext(ctx, method, target, strings.NewReader(form.Encode()))
			require.NoError(t, err)
			r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			res, err := tab.Do(r)
			require.NoError(t, err)
			defer func() { _ = res.Body.Close() }()
			body, err := io.ReadAll(res.Body)
			require.NoError(t, err)
			at = res.Request.URL
			return string(body)
		}
		get := func(path string) string { return read(http.MethodGet, web.URL+path, nil) }
		submit := func(page, action string, form url.Values) string {
			target, err := at.Parse(regexp.MustCompile(`action="([./]*` + action + `)"`).FindStringSubmatch(page)[1])
			require.NoError(t, err)
			if next := regexp.MustCompile(`name="next" value="([^"]*)"`).FindStringSubmatch(page); next != nil {
				form.Set("next", html.UnescapeString(next[1]))
			}
			return read(http.MethodPost, target.String(), form)
		}

		page := get("/ui/ns=shop~/queue?name=mail")
		page = submit(page, "login", url.Values{"user": {"ann"}, "password": {"wrong"}})
		require.Contains(t, submit(page, "login", url.Values{"user": {"ann"}, "password": {"pw"}}), "of-the-shop")
		require.Equal(t, "/ui/ns=shop~/queue?name=mail", at.RequestURI())
		require.Contains(t, get("/ui/locks"), "shop/db")
		page = get("/ui/ns=shop~/namespaces")
		require.Contains(t, page, "chosen")
		require.NotContains(t, page, "classified")
		require.Contains(t, submit(page, "logout", nil), "Log in")
		require.Contains(t, get("/ui/ns=classified~/keys"), "Log in")
	})
}
