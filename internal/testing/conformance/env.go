package conformance

import (
	"cmp"
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
)

// realStopTime replaces the default stop time where time is real. Many cases end with unreleased handles in many clients,
// each of whose Close waits for it.
const realStopTime = 100 * time.Millisecond

// Env is the environment of one case. Its fields do not change. Methods that return no
// error fail the case instead.
type Env struct {
	T         *testing.T
	Ctx       context.Context // ends with the case, or at the suite's timeout
	Client    *client.Client  // in Namespace, without injected faults
	Endpoints []string
	Namespace string
}

func newEnv(t *testing.T, endpoints []string, suite string, timeout time.Duration) *Env {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	t.Cleanup(cancel)
	e := &Env{T: t, Ctx: ctx, Endpoints: endpoints, Namespace: suite + "/" + strings.TrimPrefix(t.Name(), "Test") + "/"}
	e.Client = e.NewClient(client.Config{})
	_, err := e.Client.Delete(ctx, "", client.Prefix())
	require.NoError(t, err)
	return e
}

// NewClient returns another client in the case's namespace. It is closed with the case.
func (e *Env) NewClient(cfg client.Config) *client.Client {
	e.T.Helper()
	cfg.Endpoints, cfg.Namespace = e.Endpoints, e.Namespace
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if memnet.DialerFor(e.Endpoints) == nil {
		cfg.SessionStopTime = cmp.Or(cfg.SessionStopTime, realStopTime)
	}
	if cfg.Dialer == nil {
		cfg.Dialer = memnet.DialerFor(e.Endpoints)
	}
	c, err := client.New(cfg)
	require.NoError(e.T, err)
	e.T.Cleanup(func() { require.NoError(e.T, c.Close()) })
	return c
}

// NewSession returns a new session of c.
func (e *Env) NewSession(c *client.Client, opts ...client.SessionOption) *client.Session {
	e.T.Helper()
	s, err := c.NewSession(e.Ctx, opts...)
	require.NoError(e.T, err)
	return s
}

// Put writes a key and returns the revision.
func (e *Env) Put(key, value string, opts ...client.PutOption) client.Revision {
	e.T.Helper()
	res, err := e.Client.Put(e.Ctx, key, []byte(value), opts...)
	require.NoError(e.T, err)
	return res.Revision
}

// Value returns the value of a key, or "" if the key does not exist.
func (e *Env) Value(key string) string {
	e.T.Helper()
	res, err := e.Client.Get(e.Ctx, key)
	require.NoError(e.T, err)
	if len(res.KVs) == 0 {
		return ""
	}
	return string(res.KVs[0].Value)
}

// Compact writes the key "other" and discards the whole cluster's history before that write.
func (e *Env) Compact() {
	e.T.Helper()
	if err := e.Client.Compact(e.Ctx, e.Put("other", "")); err != nil {
		require.ErrorIs(e.T, err, client.ErrCompacted) // a concurrent compaction went further
	}
}

// Fatalf logs the case's keys and fails it. It is for waits that have reached the timeout.
func (e *Env) Fatalf(format string, args ...any) {
	e.T.Helper()
	if res, err := e.Client.Get(context.WithoutCancel(e.Ctx), "", client.Prefix(), client.Limit(500)); err == nil {
		for _, kv := range res.KVs {
			e.T.Logf("%s (created %d, modified %d): %.500q", kv.Key, kv.CreateRevision, kv.ModRevision, kv.Value)
		}
	}
	e.T.Fatalf(format, args...)
}

// Canceled returns a context that is already canceled.
func (e *Env) Canceled() context.Context {
	ctx, cancel := context.WithCancel(e.Ctx)
	cancel()
	return ctx
}
