// Tour shows Latchkey's five core recipes on three members, which run in this process with real sockets and disks.
// Four workers use all five while the cluster's leader is killed and returns, and a lock's holder loses its network.
// At the end the tour checks what it has observed. If a check fails, it names that check and exits with 1.
//
//	go run ./examples/tour
//
// To use a recipe, copy its file: lock.go, election.go, queue.go, topic.go or barrier.go. Each needs only a client,
// and nothing from the other files, which stage the failures and judge the result.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/examples/internal/cluster"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// These limits only end a tour that is stuck. It advances by counting what the recipes have done.
const (
	patience    = time.Minute // for one wait or request, and the TTL of the workers' sessions
	tourTimeout = 5 * time.Minute
)

func main() {
	slog.SetLogLoggerLevel(slog.LevelError + 1) // the failures are staged and explained; a real program keeps the warnings
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	ctx, cancel := context.WithTimeoutCause(ctx, tourTimeout, fmt.Errorf("not over after %s", tourTimeout))
	err := run(ctx, os.Stdout)
	cancel()
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "tour:", err)
		os.Exit(1)
	}
}

// tour is what the chapters share.
type tour struct {
	*narrator
	cluster *cluster.Cluster
	client  *client.Client // produces and observes
	store   *store
	log     *logbook
	killed  int // the member that was killed
}

func run(ctx context.Context, out io.Writer) (err error) {
	dir, err := os.MkdirTemp("", "latchkey-tour-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	t := &tour{narrator: newNarrator(out), store: &store{}, log: newLogbook()}
	t.chapter("Three members, five recipes")
	t.cluster, err = cluster.Start(ctx, dir, "red", "green", "blue")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, t.cluster.Stop()) }()
	t.say("red, green and blue are a cluster; each has its own sockets and its log on disk")

	t.client, err = connect(t.cluster.Endpoints())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, t.client.Close()) }()
	if err := t.whileWorking(ctx, t.introduce, t.loseLeader, t.comeBack, t.loseNetwork); err != nil {
		return err
	}
	return t.verdict(ctx)
}

func connect(endpoints []string) (*client.Client, error) {
	return client.New(client.Config{Endpoints: endpoints, SessionTTL: patience, RequestTimeout: patience})
}

func (t *tour) introduce(ctx context.Context) error {
	t.say("the workers %s each have a client, and all of them", strings.Join(names, ", "))
	t.say("  lock.go      count up a number that only a lock protects")
	t.say("  election.go  campaign to be the scheduler, which writes plans")
	t.say("  queue.go     book invoices from a queue")
	t.say("  topic.go     ship orders from a topic, as one consumer group")
	t.say("  barrier.go   start and finish each round together")
	return t.progress(ctx)
}

func (t *tour) loseLeader(ctx context.Context) error {
	t.chapter("The cluster's leader dies")
	leader, err := t.cluster.Leader(ctx, 0)
	if err != nil {
		return err
	}
	t.killed = leader
	t.say("%s leads, and is killed in the middle of that work: no handover, nothing flushed", t.cluster.Name(leader))
	died := time.Now()
	t.cluster.Kill(leader)
	if err := t.progress(ctx); err != nil {
		return err
	}
	successor, err := t.cluster.Leader(ctx, (leader+1)%len(t.cluster.Endpoints()))
	if err != nil {
		return err
	}
	t.say("%s leads now; the longest gap between two counts was %s", t.cluster.Name(successor),
		t.store.longestGap(died).Round(time.Millisecond))
	return t.changeScheduler(ctx)
}

func (t *tour) changeScheduler(ctx context.Context) error {
	before := t.log.snapshot().lastPlan()
	// After an uncertain outcome the request is repeated; a second step-down does no harm.
	err := replaceScheduler(ctx, t.client)
	for client.IsTransient(err) && pause(ctx, pace) == nil {
		err = replaceScheduler(ctx, t.client)
	}
	if err != nil && !errors.Is(err, election.ErrNoLeader) {
		return fmt.Errorf("election: %w", err)
	}
	if err := t.log.wait(ctx, func(o observed) bool { return o.lastPlan().token != before.token }); err != nil {
		return fmt.Errorf("election: %w", err)
	}
	t.say("the scheduler %s is asked to step down, and %s is elected", before.worker, t.log.snapshot().lastPlan().worker)
	return nil
}

func (t *tour) comeBack(ctx context.Context) error {
	t.chapter("The dead member returns")
	if err := t.cluster.StartMember(ctx, t.killed); err != nil {
		return err
	}
	if err := t.cluster.Joined(ctx, t.killed); err != nil {
		return err
	}
	t.say("%s has read its log and joined the others", t.cluster.Name(t.killed))
	return t.progress(ctx)
}

func (t *tour) loseNetwork(ctx context.Context) error {
	t.chapter("A lock's holder disappears")
	eve, err := t.strand(ctx, "eve")
	for (errors.Is(err, lock.ErrLost) || client.IsTransient(err)) && pause(ctx, pace) == nil {
		eve, err = t.strand(ctx, "eve") // on a slow machine her short lease can expire too early
	}
	if err != nil {
		return err
	}
	defer eve.close()
	t.say("eve has the lock, with token %d, and her network fails; the others wait for her lease", eve.held.Token())
	select {
	case <-eve.held.Context().Done():
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	t.say("eve's context tells her that the lock is lost")
	if err := t.progress(ctx); err != nil {
		return err
	}
	err = t.store.write("eve", eve.held.Token(), eve.count+1)
	if !errors.Is(err, fence.ErrStale) {
		return errors.Join(errors.New("lock: the store did not refuse eve's stale token"), err)
	}
	t.say("eve writes anyway, and %v", err)
	return nil
}

// stepsPerChapter is more than can be in flight, so some steps of each recipe both begin and end in each chapter.
const stepsPerChapter = backlogMax + 2

// progress waits until every recipe has made stepsPerChapter more steps, and prints the totals.
func (t *tour) progress(ctx context.Context) error {
	if err := t.log.catchUp(ctx, t.client); err != nil {
		return err
	}
	for i, from := range t.log.snapshot().totals() {
		err := t.log.wait(ctx, func(o observed) bool { return o.totals()[i].n >= from.n+stepsPerChapter })
		if err != nil {
			return fmt.Errorf("%s: %w", from.recipe, err)
		}
	}
	var parts []string
	for _, total := range t.log.snapshot().totals() {
		parts = append(parts, fmt.Sprintf("%d %s", total.n, total.unit))
	}
	t.say("all five advance: %s", strings.Join(parts, ", "))
	return nil
}

func (t *tour) verdict(ctx context.Context) error {
	t.chapter("Was it right?")
	o := t.log.snapshot()
	o.value, o.journal = t.store.snapshot()
	o.records = make(map[string]map[string]string)
	for i, endpoint := range t.cluster.Endpoints() {
		records, err := readRecords(ctx, endpoint)
		if err != nil {
			return fmt.Errorf("read the records of %s: %w", t.cluster.Name(i), err)
		}
		o.records[t.cluster.Name(i)] = records
	}
	return t.report(judgeAll(o))
}

// readRecords asks one member, and no other, for the records of the lock's holders.
func readRecords(ctx context.Context, endpoint string) (map[string]string, error) {
	c, err := client.New(client.Config{Endpoints: []string{endpoint}, DisableFallback: true, RequestTimeout: patience})
	if err != nil {
		return nil, err
	}
	res, err := c.Get(ctx, "records/", client.Prefix())
	if err := errors.Join(err, c.Close()); err != nil {
		return nil, err
	}
	records := make(map[string]string)
	for _, kv := range res.KVs {
		records[kv.Key] = string(kv.Value)
	}
	return records, nil
}
