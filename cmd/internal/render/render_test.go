package render

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"text/template"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

func TestMain(m *testing.M) {
	testrun.Quiet()
	goleak.VerifyTestMain(m)
}

const keepLost = 10 * time.Second

// rig is a member and a Renderer's configuration, in virtual time.
type rig struct {
	*fixture.Member
	t     *testing.T
	other *client.Client
	cut   func(time.Duration) // the Renderer's connections
	conf  Config

	mu      sync.Mutex // protects what follows
	notes   []string
	loaded  []string // the file at each reload that succeeded
	failing func(ctx context.Context, step string) error
}

func inRig(t *testing.T, text string, f func(*testing.T, *rig)) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := &rig{Member: fixture.Start(t), t: t}
		r.other = r.Client()
		r.conf = Config{
			Template: template.Must(Parse("t", text)), Out: filepath.Join(t.TempDir(), "out"), KeepLost: keepLost, Timeout: time.Second,
			Check: func(ctx context.Context, _ string) error { return r.step(ctx, "check") },
			Reload: func(ctx context.Context) error {
				err := r.step(ctx, "reload")
				if err == nil {
					r.locked(func() { r.loaded = append(r.loaded, r.file()) })
				}
				return err
			},
			Notef: func(format string, args ...any) {
				r.locked(func() { r.notes = append(r.notes, fmt.Sprintf(format, args...)) })
			},
		}
		r.conf.Client, r.cut = r.CuttableClient()
		f(t, r)
	})
}

func (r *rig) locked(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

func (r *rig) step(ctx context.Context, name string) error {
	var failing func(context.Context, string) error
	if r.locked(func() { failing = r.failing }); failing == nil {
		return nil
	}
	return failing(ctx, name)
}

// fail makes a step fail from now on, or hang.
func (r *rig) fail(name string, hang bool) {
	r.locked(func() {
		r.failing = func(ctx context.Context, step string) error {
			switch {
			case step != name:
				return nil
			case hang:
				<-ctx.Done()
				return context.Cause(ctx)
			}
			return errors.New("no")
		}
	})
}

func (r *rig) run() (stop func()) {
	ctx, cancel := context.WithCancel(r.t.Context())
	done := make(chan error)
	go func() { done <- New(r.conf).Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		require.ErrorIs(r.t, <-done, context.Canceled)
	})
	r.t.Cleanup(stop)
	return stop
}

func (r *rig) put(key, value string) {
	_, err := r.other.Put(r.t.Context(), key, []byte(value))
	require.NoError(r.t, err)
}

func (r *rig) register(key, addr string) { r.put(key, fmt.Sprintf(`{"Addr":%q}`, addr)) }

func (r *rig) delete(key string) {
	_, err := r.other.Delete(r.t.Context(), key)
	require.NoError(r.t, err)
}

func (r *rig) file() string {
	text, _ := os.ReadFile(r.conf.Out)
	return string(text)
}

// after lets time pass, and requires that exactly these renderings were loaded in it.
func (r *rig) after(d time.Duration, want ...string) {
	r.t.Helper()
	r.Elapse(d)
	r.locked(func() {
		r.t.Helper()
		require.Equal(r.t, want, r.loaded, r.notes)
		r.loaded = nil
	})
}

func (r *rig) noted(text string) (n int) {
	r.locked(func() { n = strings.Count(strings.Join(r.notes, "\n"), text) })
	return n
}

const allServices = `{{range services}}{{.}}:{{range service .}} {{.Addr}}{{end}};{{end}}`

func TestFollowsWhatTheTemplateReads(t *testing.T) {
	inRig(t, allServices, func(t *testing.T, r *rig) {
		r.register("web/1", "a:1")
		r.run()
		r.after(time.Second, "web: a:1;")
		r.register("web/2", "a:2")
		r.register("api/v2/1", "b:1")
		r.after(time.Second, "api/v2: b:1;web: a:1 a:2;")
		r.register("api/v2/2", "b:2")
		r.after(time.Second, "api/v2: b:1 b:2;web: a:1 a:2;")
		require.NoError(t, discovery.Drain(t.Context(), r.other, "web", "1"))
		r.after(time.Second, "api/v2: b:1 b:2;web: a:2;")

		r.delete("web/1")
		r.register("web/3", "a:3;\nevil")
		r.register("empty/1", "nonsense")
		r.put("web/4", "not JSON")
		r.after(time.Second)
		r.register("mail/1", "c:1")
		r.after(time.Second, "api/v2: b:1 b:2;mail: c:1;web: a:2;")
		require.Equal(t, 1, r.noted(`instance "3" of service "web": address "a:3;\nevil" is not HOST:PORT`))
		require.Equal(t, 1, r.noted(`skipping key "web/4"`))
	})
}

func TestKeysAndLeaders(t *testing.T) {
	inRig(t, `{{key (key "which")}} {{key "missing" "default"}} {{with leader "db"}}{{(fields .).addr}}{{else}}none{{end}}`, func(t *testing.T, r *rig) {
		r.run()
		r.after(5 * time.Second)
		require.NoFileExists(t, r.conf.Out)
		require.Equal(t, 1, r.noted(`get "which"`))
		r.put("a", "one two")
		r.put("which", "a")
		r.after(time.Second, "one two default none")
		l, err := election.New[string](r.other, "db").Campaign(t.Context(), `{"addr":"[::1]:5432"}`)
		require.NoError(t, err)
		r.after(time.Second, "one two default [::1]:5432")
		require.NoError(t, l.Resign(t.Context()))
		r.put("a", "three")
		r.after(time.Second, "three default none")
	})
}

func TestTransactionIsRenderedWhole(t *testing.T) {
	inRig(t, "", func(t *testing.T, r *rig) {
		both := func(value string) string {
			_, err := r.other.Txn().Then(client.OpPut("a", []byte(value)), client.OpPut("b", []byte(value))).Commit(t.Context())
			require.NoError(t, err)
			return ""
		}
		both("old")
		between := template.FuncMap{"between": sync.OnceValue(func() string { return both("new") })}
		r.conf.Template = template.Must(r.conf.Template.Funcs(between).Parse(`{{key "a"}} {{between}}{{key "b"}}`))
		r.run()
		r.after(time.Second, "new new")
	})
}

func TestServiceWithoutInstancesIsKeptForAWhile(t *testing.T) {
	inRig(t, allServices, func(t *testing.T, r *rig) {
		r.register("api/1", "b:1")
		r.register("web/1", "a:1")
		r.run()
		r.after(time.Second, "api: b:1;web: a:1;")
		r.delete("web/1")
		r.after(keepLost / 2)
		r.register("web/2", "a:2")
		r.after(time.Second, "api: b:1;web: a:2;")

		r.delete("web/2")
		r.after(time.Second)
		r.register("api/2", "b:2")
		r.after(keepLost-2*time.Second, "api: b:1 b:2;web: a:2;")
		r.after(2*time.Second, "api: b:1 b:2;")
		require.Equal(t, 2, r.noted(`service "web" has no instance`))
	})
}

func TestInstancesThatAreLostTogetherAreAllKept(t *testing.T) {
	inRig(t, `{{range service "web"}}{{.ID}}{{end}}`, func(t *testing.T, r *rig) {
		for _, id := range "abcde" {
			r.register("web/"+string(id), "a:1")
		}
		stop := r.run()
		r.after(time.Second, "abcde")
		r.delete("web/a")
		r.after(lossWindow, "bcde")
		require.NoError(t, discovery.Drain(t.Context(), r.other, "web", "b"))
		r.after(time.Second, "cde")
		r.delete("web/b")
		r.delete("web/e")
		r.after(2*time.Second, "cd")
		r.delete("web/c")
		r.after(2*time.Second, "d")
		stop()
		r.delete("web/d")
		r.run()
		r.after(keepLost-time.Second, "cde")
		r.after(2*time.Second, "")
	})
}

func TestServiceThatWasNeverSeenIsWarnedAbout(t *testing.T) {
	inRig(t, `{{range service "wbe"}}{{.ID}}{{else}}none{{end}}{{key "k" ""}}`, func(t *testing.T, r *rig) {
		r.run()
		r.after(time.Second, "none")
		r.put("k", "!")
		r.after(time.Second, "none!")
		require.Equal(t, 1, r.noted(`service "wbe" was never seen`))
	})
}

// switchable gives the Renderer a client whose endpoint leads to a new, empty cluster after each call of recreate.
func (r *rig) switchable() (recreate func()) {
	var conns []net.Conn // protected by r.mu, like r.Member
	c, err := client.New(client.Config{Endpoints: []string{"member.invalid:2379"}, Dialer: func(ctx context.Context, _ string) (net.Conn, error) {
		var member *fixture.Member
		r.locked(func() { member = r.Member })
		conn, err := member.Dial(ctx)
		if err == nil {
			r.locked(func() { conns = append(conns, conn) })
		}
		return conn, err
	}})
	require.NoError(r.t, err)
	r.t.Cleanup(func() { _ = c.Close() })
	r.conf.Client = c
	return func() {
		member := fixture.Start(r.t)
		r.other = member.Client()
		r.locked(func() {
			r.Member = member
			for _, conn := range conns {
				_ = conn.Close()
			}
		})
	}
}

func TestNewClusterHoldsTheWholeFile(t *testing.T) {
	inRig(t, `{{key "a" "default"}} {{key "b" "default"}}{{range service "web"}} {{.ID}}{{end}}`, func(t *testing.T, r *rig) {
		r.conf.KeepLost = 2 * time.Minute
		recreate := r.switchable()
		r.put("a", "old")
		r.put("b", "old")
		r.register("web/1", "a:1")
		stop := r.run()
		r.after(time.Second, "old old 1")
		recreate()
		r.put("b", "new")
		r.after(119 * time.Second)
		r.after(time.Minute, "default new")
		require.Equal(t, 1, r.noted("the cluster is new or was restored"))
		stop()

		recreate()
		r.conf.Client = r.Client()
		for range 2 {
			require.ErrorContains(t, New(r.conf).Once(t.Context()), "--keep-lost=0")
			r.after(time.Minute)
		}
		require.NoError(t, New(r.conf).Once(t.Context()))
		r.after(0, "default default")
	})
}

func TestOnceSucceedsOnANewClusterOnlyIfTheFileIsCurrent(t *testing.T) {
	inRig(t, allServices+`{{key "k"}}`, func(t *testing.T, r *rig) {
		once := func() error { return New(r.conf).Once(t.Context()) }
		recreate := func() {
			r.other = fixture.Start(t).Client()
			r.conf.Client = r.other
		}
		r.put("k", "old")
		r.register("web/1", "a:1")
		require.NoError(t, once())

		recreate()
		require.ErrorContains(t, once(), "is not up to date", "the key is missing")
		r.put("k", "old")
		require.ErrorContains(t, once(), "is not up to date", "the instance is the earlier cluster's")
		r.register("web/1", "a:1")
		require.NoError(t, once())
		r.put("k", "new")
		require.ErrorContains(t, once(), "is not up to date")
		r.after(0, "web: a:1;old")

		recreate()
		r.put("k", "new")
		require.NoError(t, os.Remove(r.conf.Out))
		require.NoError(t, once())
		r.after(0, "new")
	})
}

func TestBrokenObjectKeepsTheFile(t *testing.T) {
	inRig(t, `a={{(fields (key "k")).a}}`, func(t *testing.T, r *rig) {
		r.put("k", `{"a":"old"}`)
		r.run()
		r.after(time.Second, "a=old")
		for _, broken := range []string{`{"a":"secret",}`, "\ufeff\r\n {\"a\":", `{"a":1}{"a":2}`} {
			r.put("k", broken)
			r.after(time.Second)
			require.ErrorContains(t, New(r.conf).Once(t.Context()), "is not JSON")
		}
		require.Zero(t, r.noted("secret"))
		r.put("k", "\ufeff{\"a\":\"new\"}\r\n")
		r.after(time.Second, "a=new")
		r.put("k", "// a comment\n{}")
		r.after(time.Second, "a=")
		require.Equal(t, 1, r.noted("does not begin with {"))
	})
}

func TestFieldsReadsAnObjectWithLatin1(t *testing.T) {
	inRig(t, `a={{(fields (key "k")).a}}`, func(t *testing.T, r *rig) {
		r.put("k", "{\"a\":\"used\",\"b\":\"caf\xe9\"}")
		require.NoError(t, New(r.conf).Once(t.Context()))
		r.after(0, "a=used")
		require.Equal(t, 1, r.noted("may be garbled: line 1: not valid text"))
	})
}

func TestGarbledTextFailsTheTemplate(t *testing.T) {
	const object = "{\"a\":\"caf\xe9\"}"
	for _, template := range []string{
		`{{(fields (key "k")).a}}`, `{{quote (fields (key "k")).a}}`, `{{range service "web"}}{{.Meta.a}}{{end}}`,
	} {
		t.Run(template, func(t *testing.T) {
			inRig(t, template, func(t *testing.T, r *rig) {
				r.put("k", object)
				r.put("web/1", `{"Addr":"a:1","Metadata":`+object+`}`)
				require.ErrorContains(t, New(r.conf).Once(t.Context()), "save it as UTF-8")
			})
		})
	}
}

func TestNextProcessKeepsALostService(t *testing.T) {
	inRig(t, allServices, func(t *testing.T, r *rig) {
		once := func() { require.NoError(t, New(r.conf).Once(t.Context())) }
		r.register("api/1", "b:1")
		r.register("web/1", "a:1")
		stop := r.run()
		r.after(time.Second, "api: b:1;web: a:1;")
		stop()
		r.after(2 * keepLost) // does not count: the loss has not been seen yet

		r.delete("web/1")
		r.register("api/2", "b:2")
		once()
		r.after(keepLost/2, "api: b:1 b:2;web: a:1;")
		stop = r.run()
		r.after(keepLost/2 - time.Second)
		r.after(2*time.Second, "api: b:1 b:2;")
		stop()
		once()
		r.after(0)

		require.NoError(t, os.WriteFile(filepath.Join(filepath.Dir(r.conf.Out), ".out.services"), []byte("{"), 0o600))
		r.delete("api/1")
		once()
		once()
		r.after(0, "api: b:2;")
		require.Equal(t, 1, r.noted(".out.services"))
	})
}

func TestOutageKeepsTheFile(t *testing.T) {
	inRig(t, `{{leader "db"}}`+allServices, func(t *testing.T, r *rig) {
		r.register("web/1", "a:1")
		r.run()
		r.after(time.Second, "web: a:1;")
		r.cut(time.Minute)
		r.register("web/1", "a:2")
		r.after(time.Minute - time.Second)
		require.Equal(t, "web: a:1;", r.file())
		require.Equal(t, 1, r.noted("is unchanged"))
		r.after(15*time.Second, "web: a:2;")
	})
}

func TestFailedStepsAreRetried(t *testing.T) {
	for _, step := range []string{"check", "reload"} {
		for _, hang := range []bool{false, true} {
			t.Run(fmt.Sprint(step, " hangs=", hang), func(t *testing.T) {
				inRig(t, `{{key "k"}}`, func(t *testing.T, r *rig) {
					r.put("k", "old")
					r.run()
					r.after(time.Second, "old")
					r.fail(step, hang)
					r.put("k", "new")
					r.after(5 * time.Second)
					require.Equal(t, map[string]string{"check": "old", "reload": "new"}[step], r.file())
					r.fail("", false)
					r.after(commandTimeout, "new")
					require.Equal(t, 1, r.noted("the "+step+" failed"))
					left, err := os.ReadDir(filepath.Dir(r.conf.Out))
					require.NoError(t, err)
					require.Len(t, left, 2, "the file and its cluster")
				})
			})
		}
	}
}

func TestTemplateThatArrivesDuringAReloadIsUsed(t *testing.T) {
	inRig(t, "old", func(_ *testing.T, r *rig) {
		templates := make(chan *template.Template, 1)
		r.conf.NewTemplates = templates
		reload := r.conf.Reload
		r.conf.Reload = func(ctx context.Context) error {
			r.Elapse(2 * time.Second)
			return reload(ctx)
		}
		r.run()
		r.after(time.Second)
		templates <- template.Must(Parse("t", "new"))
		r.after(5*time.Second, "old", "new")
	})
}

func TestNextProcessMakesUpForAMissedReload(t *testing.T) {
	inRig(t, `{{key "k"}}`, func(t *testing.T, r *rig) {
		r.put("k", "v")
		r.fail("reload", true)
		stop := r.run()
		r.after(time.Second)
		stop()
		r.fail("", false)
		require.NoError(t, New(r.conf).Once(t.Context()))
		r.after(0, "v")
		require.NoError(t, New(r.conf).Once(t.Context()))
		r.after(0)
	})
}

func TestCandidatesOfKilledProcessesAreRemoved(t *testing.T) {
	inRig(t, allServices, func(t *testing.T, r *rig) {
		r.register("web/1", "a:1")
		require.NoError(t, New(r.conf).Once(t.Context()))
		leave := func(name string, age time.Duration) string {
			path := filepath.Join(filepath.Dir(r.conf.Out), name)
			require.NoError(t, errors.Join(os.WriteFile(path, nil, 0o600), os.Chtimes(path, time.Time{}, time.Now().Add(-age))))
			return path
		}
		removed := []string{leave(".out.7.new", time.Hour), leave("..out.services.7.new", time.Hour)}
		kept := []string{
			leave(".out.8.new", commandTimeout), // its check may still run
			leave(".out.1.7.new", time.Hour), leave(".out.7", time.Hour), leave("7.new", time.Hour), leave(".out..new", time.Hour),
		}
		require.NoError(t, New(r.conf).Once(t.Context()))
		for _, path := range removed {
			require.NoFileExists(t, path)
		}
		for _, path := range kept {
			require.FileExists(t, path)
		}
	})
}

// Each place that prints registered text prints one word, or one quoted string that means that text.
func TestRegisteredTextAddsNoSyntax(t *testing.T) {
	const text = `{{range services}}{{.}}
{{range service .}}{{.ID}}
{{.Zone}}
{{printf "%s" .Version}}
{{range $k, $v := .Meta}}{{$k}}
{{$v}}
{{end}}{{.Meta.missing}}{{quote .Zone}}
{{end}}{{end}}{{leader "db"}}`
	inRig(t, text, func(t *testing.T, r *rig) {
		const bad = "x y;\n}\r\"'\\#$HOME`id`{\u2028\u0085\x00,=%"
		_, err := discovery.Register(t.Context(), r.other, discovery.Instance[map[string][]string]{
			Service: bad, ID: bad, Addr: "a:1", Zone: bad, Version: bad, Meta: map[string][]string{bad: {bad, bad}},
		})
		require.NoError(t, err)
		_, err = election.New[string](r.other, "db").Campaign(t.Context(), bad)
		require.NoError(t, err)
		out, err := New(r.conf).Text(t.Context())
		require.NoError(t, err)
		require.Regexp(t, "^([\\w%]+\n){6}\"[^\\x00-\\x1f$`\u2028\u0085]+\"\n[\\w%]+$", string(out))
		var quoted string
		require.NoError(t, json.Unmarshal([]byte(strings.Split(string(out), "\n")[6]), &quoted))
		require.Equal(t, bad, quoted)
	})
}
