package agent

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// timeHeader has the agent's time.
const timeHeader = "Latchkey-Time"

func asksForTime(r *http.Request) bool { return r.URL.Query().Has("clock") }

// scriptedAgent responds to a request for a job or lock with one line, serves its time, and passes other requests to finish.
// It returns its URL.
func (p *programs) scriptedAgent(valid time.Duration, stopping string, finish http.HandlerFunc) string {
	var finished atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if asksForTime(r) {
			w.Header().Set(timeHeader, strconv.FormatInt(time.Now().UnixMilli(), 10))
			w.WriteHeader(http.StatusNoContent)
			return
		}
		if strings.HasSuffix(r.URL.Path, "/receipt") {
			finish(w, r)
			finished.Store(true)
			return
		}
		fmt.Fprintf(w, `{"event":"held","valid_ms":%d,"until":%d,"stopping":%q,`, valid.Milliseconds(), time.Now().Add(valid).UnixMilli(), stopping)
		fmt.Fprintln(w, `"receipt":"receipt","token":1,"id":"1","uid":"1","time":"2026-01-01T00:00:00Z","attempt":1,"data":"1"}`)
		_ = http.NewResponseController(w).Flush()
		for pause(r.Context(), 10*time.Millisecond) {
			if finished.Load() {
				return
			}
		}
	}))
	p.t.Cleanup(server.Close)
	return server.URL
}

func TestClientsRepeatAVerdictWhileTheHoldLasts(t *testing.T) {
	t.Parallel()
	eachLanguage(&site{t: t, ctx: t.Context()}, func(p *programs) {
		const failures = 10
		var attempts atomic.Int64
		url := p.scriptedAgent(time.Minute, "", func(http.ResponseWriter, *http.Request) {
			if attempts.Add(1) <= failures {
				panic(http.ErrAbortHandler)
			}
		})
		p.start(url, "completing").succeed()
		require.EqualValues(p.t, failures+1, attempts.Load())
	})
}

func TestClientsNameTheDrainThatEndsAHold(t *testing.T) {
	t.Parallel()
	eachLanguage(&site{t: t, ctx: t.Context()}, func(p *programs) {
		url := p.scriptedAgent(time.Second, "the agent is shutting down", func(http.ResponseWriter, *http.Request) {})
		p.start(url, "drained").succeed()
	})
}

func TestNodeConfirmsNothingWhileTheAgentIsSilent(t *testing.T) {
	t.Parallel()
	p := newPrograms(t.Context(), t, "node")
	url := p.scriptedAgent(3*time.Second, "", func(http.ResponseWriter, *http.Request) {})
	p.start(url, "unconfirmed").succeed()
}
