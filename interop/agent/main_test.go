package agent

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/harness"
)

func TestMain(m *testing.M) {
	for _, tool := range []harness.Tool{harness.ToolLatchkey, harness.ToolEtcd} { // before any test's time begins
		if _, err := harness.Build(context.Background(), tool); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	}
	if err := speedUpPython(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(m.Run())
}

// speedUpPython shortens the starts of hundreds of interpreters. They share their bytecode in the build directory,
// and skip a version manager's wrapper.
func speedUpPython() error {
	dir, err := filepath.Abs("../bin/python")
	if err != nil {
		return err
	}
	interpreter, err := exec.Command("python3", "-c", "import sys; print(sys.executable, end='')").Output()
	if err != nil {
		return fmt.Errorf("run python3: %w", err)
	}
	for name, language := range languages {
		if language.program == "python3" {
			language.program = string(interpreter)
			languages[name] = language
		}
	}
	return errors.Join(os.Setenv("PYTHONPYCACHEPREFIX", dir), os.Unsetenv("PYTHONDONTWRITEBYTECODE"))
}

// site is a cluster for one test, whose context ends after a generous time.
type site struct {
	*harness.Cluster
	t   *testing.T
	ctx context.Context
}

func newSite(t *testing.T, conf harness.Config) *site {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	t.Cleanup(cancel)
	c, err := harness.Start(ctx, conf)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	return &site{c, t, ctx}
}

func onBothServers(t *testing.T, members int, f func(*testing.T, *site)) {
	for _, kind := range []harness.Kind{harness.Latchkey, harness.Etcd} {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			f(t, newSite(t, harness.Config{Kind: kind, Members: members}))
		})
	}
}

func (s *site) agent(flags ...string) *harness.Agent {
	a, err := s.StartAgent(s.ctx, s.t.Output(), flags...)
	require.NoError(s.t, err)
	s.t.Cleanup(a.Kill)
	return a
}

func (s *site) agentWithToken(token string) *harness.Agent {
	file := filepath.Join(s.t.TempDir(), "token")
	require.NoError(s.t, os.WriteFile(file, []byte(token), 0o600))
	return s.agent(longTTL, "--token-file="+file)
}

// open makes a POST request. The caller closes the body.
func open(ctx context.Context, a *harness.Agent, path, body, idempotencyKey string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, a.URL+"/v1/"+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	if idempotencyKey != "" {
		req.Header.Set("Idempotency-Key", idempotencyKey)
	}
	return http.DefaultClient.Do(req)
}

// post returns the status of a request, or 0 if it has no response.
func post(ctx context.Context, a *harness.Agent, path, body, idempotencyKey string) int {
	res, err := open(ctx, a, path, body, idempotencyKey)
	if err != nil {
		return 0
	}
	defer res.Body.Close()
	_, _ = io.Copy(io.Discard, res.Body)
	return res.StatusCode
}

type line struct {
	Event, Receipt, ID, Data, Group, Key, Stopping string
	Token, Until                                   int64
}

// readLine returns the zero line at the end of the response.
func readLine(r *bufio.Reader) (l line) {
	if text, err := r.ReadBytes('\n'); err == nil {
		_ = json.Unmarshal(text, &l)
	}
	return l
}

func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
