package agent

import (
	"bufio"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os/exec"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/harness"
)

// holder is a curl process with a hold.
type holder struct {
	cmd   *exec.Cmd
	first chan line
	until atomic.Int64 // of the last line; 0 once it was told, or has seen the response end
}

func (s *site) curl(a *harness.Agent, path string) *holder {
	h := &holder{cmd: exec.CommandContext(s.ctx, "curl", "-sN", "--noproxy", "*", "-X", "POST", a.URL+"/v1/"+path), first: make(chan line, 1)}
	out, err := h.cmd.StdoutPipe()
	require.NoError(s.t, err)
	require.NoError(s.t, h.cmd.Start())
	var reading sync.WaitGroup
	reading.Go(func() {
		lines := bufio.NewReader(out)
		l := readLine(lines)
		h.until.Store(l.Until)
		for h.first <- l; l.Event == "held"; h.until.Store(l.Until) {
			l = readLine(lines)
		}
	})
	s.t.Cleanup(func() {
		h.kill()
		reading.Wait()
		_ = h.cmd.Wait()
	})
	return h
}

func (h *holder) kill() {
	h.until.Store(0)
	_ = h.cmd.Process.Kill()
}

// Each kind of hold has a holder at one agent and a waiter at another, when the holders or their agent fail.
//
// Guarantee of agent: Stop time through the agent.
func TestNeverTwoHolders(t *testing.T) {
	onBothServers(t, 1, func(t *testing.T, s *site) {
		healthy := s.agent()
		for _, fault := range []string{"worker-killed", "agent-killed", "agent-frozen", "agent-terminated"} {
			ttl := "--ttl=5s"
			if fault == "worker-killed" || fault == "agent-terminated" {
				ttl = "--ttl=10m" // longer than the test, so the holds must move without it
			}
			failing := s.agent(ttl, "--drain=1s")
			for _, data := range []string{"first", "second"} {
				require.Equal(t, 201, post(s.ctx, healthy, "enqueue/"+fault+"?group=g", data, ""))
				require.Equal(t, 201, post(s.ctx, healthy, "publish/"+fault+"?key=k&max-age=1h", data, ""))
			}
			var holders []*holder
			var checks sync.WaitGroup
			for _, path := range []string{"lock/l/" + fault, "campaign/e/" + fault, "take/" + fault, "consume/" + fault + "?group=g"} {
				h := s.curl(failing, path)
				first := <-h.first
				require.Equal(t, "held", first.Event, path)
				holders = append(holders, h)
				waiter := s.curl(healthy, path)
				checks.Go(func() {
					next := <-waiter.first
					assert.Less(t, h.until.Load(), time.Now().UnixMilli(), "%s: the first holder may still go on", path)
					assert.Equal(t, []string{"held", first.ID, first.Data}, []string{next.Event, next.ID, next.Data}, path)
					assert.True(t, next.ID != "" || next.Token > first.Token, path)
				})
			}
			pause(s.ctx, 1500*time.Millisecond)
			switch fault {
			case "worker-killed":
				for _, h := range holders {
					h.kill()
				}
			case "agent-killed":
				failing.Kill()
			case "agent-frozen":
				require.NoError(t, failing.Signal(syscall.SIGSTOP))
			case "agent-terminated":
				require.NoError(t, failing.Signal(syscall.SIGTERM))
				require.NoError(t, failing.Wait())
			}
			checks.Wait()
		}
	})
}

// ledger checks the work of one queue or topic. Each key has the payloads 0, 1, 2 and so on.
type ledger struct {
	t                  *testing.T
	add, take          string
	mu                 sync.Mutex
	added              map[string]int // for each key, how many
	started, committed map[string]int // for each key, the highest payload plus one
}

// produce adds work for a key until ctx ends, and repeats each request until it succeeds.
func (l *ledger) produce(ctx context.Context, s *site, agents []*harness.Agent, key string) {
	for n := 0; pause(ctx, 20*time.Millisecond); {
		if _, left := l.progress(); left > 40 {
			continue
		}
		for s.ctx.Err() == nil {
			status := post(s.ctx, agents[rand.IntN(len(agents))], l.add+key, strconv.Itoa(n), fmt.Sprint(key, "-", n))
			if status == 200 || status == 201 {
				break
			}
			assert.Contains(l.t, []int{0, 503, 504}, status)
			pause(s.ctx, 50*time.Millisecond)
		}
		n++
		l.mu.Lock()
		l.added[key] = n
		l.mu.Unlock()
	}
}

// work takes one job or message and completes it, or closes the connection as a killed worker does.
func (l *ledger) work(ctx context.Context, a *harness.Agent) {
	res, err := open(ctx, a, l.take, "", "")
	if err != nil {
		pause(ctx, 50*time.Millisecond)
		return
	}
	defer res.Body.Close()
	first := readLine(bufio.NewReader(res.Body))
	key := first.Group + first.Key
	n, _ := strconv.Atoi(first.Data)
	l.mu.Lock()
	held := first.Until > time.Now().UnixMilli()
	if held {
		assert.GreaterOrEqual(l.t, n, l.committed[key], "%s: %s repeats work whose completion was confirmed", l.take, key)
		assert.Contains(l.t, []int{n, n + 1}, l.started[key], "%s: %s is out of order at %d", l.take, key, n)
		l.started[key] = n + 1
	}
	l.mu.Unlock()
	if held && rand.IntN(20) > 0 && post(ctx, a, "complete/"+first.Receipt, "", "") == http.StatusNoContent {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.committed[key] = max(l.committed[key], n+1)
	}
}

// progress returns how much work has started, and how much has not.
func (l *ledger) progress() (started, left int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for key, n := range l.added {
		started, left = started+l.started[key], left+max(0, n-l.started[key])
	}
	return started, left
}

// Guarantee of agent: Killed processes.
func TestNoWorkIsLostAndKeysStayInOrder(t *testing.T) {
	onBothServers(t, 3, func(t *testing.T, s *site) {
		agents := []*harness.Agent{s.agent("--ttl=3s"), s.agent("--ttl=3s")}
		ledgers := []*ledger{{add: "enqueue/q?group=", take: "take/q"}, {add: "publish/t?max-age=1h&key=", take: "consume/t?max-age=1h&group=g"}}
		var producers, workers sync.WaitGroup
		defer workers.Wait()
		defer producers.Wait()
		working, stopWorking := context.WithCancel(s.ctx)
		defer stopWorking()
		producing, stopProducing := context.WithCancel(s.ctx)
		defer stopProducing()
		for _, l := range ledgers {
			l.t, l.added, l.started, l.committed = t, make(map[string]int), make(map[string]int), make(map[string]int)
			for i := range 4 {
				producers.Go(func() { l.produce(producing, s, agents, "key"+strconv.Itoa(i)) })
				workers.Go(func() {
					for working.Err() == nil {
						l.work(working, agents[i%2])
					}
				})
			}
		}
		advance := func() {
			for _, l := range ledgers {
				before, _ := l.progress()
				for started := before; started < before+25; started, _ = l.progress() {
					require.True(t, pause(s.ctx, 20*time.Millisecond), "%s makes no progress", l.take)
				}
			}
		}
		for _, a := range agents {
			advance()
			a.Kill()
			require.NoError(t, a.Start(s.ctx))
			advance()
			leader, err := s.Leader(s.ctx)
			require.NoError(t, err)
			require.NoError(t, s.Members[leader].Kill())
			advance()
			require.NoError(t, s.Members[leader].Start(s.ctx))
		}
		stopProducing()
		producers.Wait()
		for _, l := range ledgers {
			for _, left := l.progress(); left > 0; _, left = l.progress() {
				require.True(t, pause(s.ctx, 20*time.Millisecond), "%s has lost %d", l.take, left)
			}
		}
	})
}

func TestHoldsSurviveTheLeadersDeath(t *testing.T) {
	onBothServers(t, 3, func(t *testing.T, s *site) {
		a, other := s.agent("--ttl=1m"), s.agent("--ttl=1m")
		require.Equal(t, 201, post(s.ctx, a, "enqueue/q", "", ""))
		lock, job := s.curl(a, "lock/l"), <-s.curl(a, "take/q").first
		first := <-lock.first
		require.Equal(t, 409, post(s.ctx, other, "lock/l?wait=0", "", "")) // so that it has a session
		waiter := s.curl(other, "lock/l")
		leader, err := s.Leader(s.ctx)
		require.NoError(t, err)
		require.NoError(t, s.Members[leader].Kill())

		require.Equal(t, 204, post(s.ctx, a, "complete/"+job.Receipt, "", ""))
		require.Positive(t, lock.until.Load())
		require.Empty(t, waiter.first)
		lock.kill()
		require.Greater(t, (<-waiter.first).Token, first.Token)
	})
}
