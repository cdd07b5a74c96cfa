package agent

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

// readyTimeout is below the second that Kubernetes gives a probe by default.
const readyTimeout = 900 * time.Millisecond

// probes has the check of each path that needs no token. Their responses say nothing about the cluster but its state.
var probes = map[string]func(*Agent, context.Context) error{
	"/healthz": (*Agent).alive,
	"/livez":   (*Agent).alive,
	"/readyz":  (*Agent).ready,
}

func (a *Agent) probe(r *request, check func(*Agent, context.Context) error) error {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		r.w.Header().Set("Allow", "GET, HEAD")
		return errMethod.errorf("%s needs GET, not %s", r.URL.Path, r.Method)
	}
	if err := check(a, r.Context()); err != nil {
		return err
	}
	return r.write(http.StatusOK, "text/plain; charset=utf-8", []byte("ok\n"))
}

// alive does not depend on the cluster, because a restart of the agent would not end an outage.
func (*Agent) alive(context.Context) error { return nil }

// ready makes a read that needs a quorum, because the client notices an outage only after seconds.
func (a *Agent) ready(ctx context.Context) error {
	if a.draining.Err() != nil {
		return errStopping
	}
	if err := a.admit(probing, false); err != nil {
		return err
	}
	defer a.dismiss(probing)
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	if _, err := a.client.Members(ctx); err != nil && !errors.Is(err, client.ErrPermissionDenied) {
		return errUnavailable.errorf("the cluster does not serve the agent; the agent's log has the reason")
	}
	return nil
}
