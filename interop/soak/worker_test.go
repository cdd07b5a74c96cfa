//go:build deployment

package soak

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/observe/metrics"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// What a worker finds in its environment and its working directory. The workers in testdata use the same names.
const (
	nameVariable      = "SOAK_NAME"
	metricsVariable   = "SOAK_METRICS" // makes the test binary a worker
	endpointsVariable = "SOAK_ENDPOINTS"
	ledgerFile        = "ledger.txt"
	failureFile       = "mail-server-down"
)

// bodySize makes the members' history reach its default limit within the first half hour.
const bodySize = 10000

type payload struct {
	ID   string `json:"id"`
	Body string `json:"body"`
}

// worker is the fleet's Go program.
type worker struct {
	name   string
	addr   string
	ledger *os.File
	client *client.Client
	mail   *queue.Queue[payload]
	orders *pubsub.Topic[payload]
	sent   int // only produce uses it
}

func runWorker(addr string) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	w := &worker{name: os.Getenv(nameVariable), addr: addr}
	w.ledger, err = openForAppend(ledgerFile)
	if err != nil {
		return err
	}
	collector := metrics.New(metrics.Config{})
	prometheus.MustRegister(collector)
	go func() { panic(http.ListenAndServe(addr, promhttp.Handler())) }()

	w.client, err = client.New(client.Config{Endpoints: strings.Split(os.Getenv(endpointsVariable), ","), Hooks: collector.Hooks()})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, w.client.Close()) }()
	w.mail, err = queue.Open[payload](ctx, w.client, "mail")
	if err != nil {
		return err
	}
	w.orders, err = pubsub.Open[payload](ctx, w.client, "orders", pubsub.MaxAge(5*time.Minute))
	if err != nil {
		return err
	}
	var running sync.WaitGroup
	for name, activity := range map[string]func(context.Context) error{
		"produce": w.produce, "work": w.work, "consume": w.consume, "subscribe": w.subscribe, "cron": w.cron,
		"lock": w.lock, "lead": w.lead, "meet": w.meet, "gate": w.gate, "register": w.register, "discover": w.discover,
	} {
		running.Go(func() { repeat(ctx, name, activity) })
	}
	running.Wait()
	return nil
}

func repeat(ctx context.Context, name string, activity func(context.Context) error) {
	for pause(ctx, 2*time.Second) {
		if err := activity(ctx); err != nil && !errors.Is(err, context.Cause(ctx)) && !errors.Is(err, ctx.Err()) {
			slog.Error(name+" failed", "error", err)
		}
	}
}

func (w *worker) record(verb, subject string, value any) {
	if _, err := fmt.Fprintln(w.ledger, time.Now().UnixMilli(), w.name, verb, subject, value); err != nil {
		panic(err)
	}
}

func (w *worker) produce(ctx context.Context) error {
	ctx = context.WithoutCancel(ctx) // like a server's request, which is finished after SIGTERM
	w.sent++
	p := payload{ID: fmt.Sprintf("%s-%d", w.name, time.Now().UnixMilli()), Body: strings.Repeat("x", bodySize)}
	var delay time.Duration
	if w.sent%10 == 0 {
		delay = 10 * time.Second
	}
	if _, err := w.mail.Enqueue(ctx, p, queue.Delay(delay)); err != nil {
		return err
	}
	w.record("sent", "job", p.ID)
	if _, err := w.orders.Publish(ctx, p, pubsub.Key(p.ID)); err != nil {
		return err
	}
	w.record("sent", "message", p.ID)
	return nil
}

func (w *worker) work(ctx context.Context) error {
	return w.mail.Run(ctx, func(ctx context.Context, j *queue.Job[payload]) error {
		if _, err := os.Stat(failureFile); err == nil && j.Attempt == 1 {
			return errors.New("the mail server is down")
		}
		// A new name each time shows state that is kept for each name.
		return lock.New(w.client, "recipients/"+j.Value.ID).Do(ctx, func(context.Context, *lock.Held) error {
			w.record("handled", "job", j.Value.ID)
			return nil
		})
	})
}

func (w *worker) consume(ctx context.Context) error {
	return w.orders.Group("billing").Run(ctx, func(_ context.Context, m *pubsub.Msg[payload]) error {
		w.record("handled", "message", m.Value.ID)
		return nil
	})
}

func (w *worker) subscribe(ctx context.Context) error {
	for m, err := range w.orders.Subscribe(ctx, pubsub.Latest()) {
		if err != nil {
			return err
		}
		w.record("saw", "message", m.Value.ID)
	}
	return nil
}

func (w *worker) cron(ctx context.Context) error {
	return w.mail.Cron(ctx, queue.Cron[payload]{
		Name:     "digest",
		Schedule: "* * * * *",
		Job:      func(tick time.Time) payload { return payload{ID: tickID(tick)} },
	})
}

func tickID(tick time.Time) string { return "tick-" + strconv.FormatInt(tick.Unix(), 10) }

func (w *worker) lock(ctx context.Context) error {
	return lock.New(w.client, "stock").Do(ctx, func(ctx context.Context, h *lock.Held) error {
		w.record("acquired", "lock", int64(h.Token()))
		pause(ctx, 500*time.Millisecond)
		w.record("released", "lock", int64(h.Token()))
		return nil
	})
}

// lead has short terms, so that each worker gets to lead.
func (w *worker) lead(ctx context.Context) error {
	return election.New[string](w.client, "scheduler").Run(ctx, w.name, func(ctx context.Context, l *election.Leadership[string]) error {
		w.record("acquired", "leadership", int64(l.Term()))
		pause(ctx, 10*time.Second)
		w.record("released", "leadership", int64(l.Term()))
		return nil
	})
}

func (w *worker) meet(ctx context.Context) error {
	in, err := barrier.NewDouble(w.client, "import", 2).Enter(ctx)
	if err != nil {
		return err
	}
	pause(ctx, 2*time.Second)
	if err := in.Leave(context.WithoutCancel(ctx)); err != nil {
		return err
	}
	w.record("passed", "barrier", "import")
	return nil
}

// gate has one Go worker close a gate now and then, and the other wait at it.
func (w *worker) gate(ctx context.Context) error {
	gate := barrier.NewGate(w.client, "maintenance")
	if strings.HasSuffix(w.name, deployed) {
		if err := gate.Hold(context.WithoutCancel(ctx)); err != nil {
			return err
		}
		pause(ctx, 5*time.Second)
		if err := gate.Open(context.WithoutCancel(ctx)); err != nil {
			return err
		}
	}
	if err := gate.Wait(ctx); err != nil {
		return err
	}
	w.record("passed", "gate", "maintenance")
	return nil
}

func (w *worker) register(ctx context.Context) error {
	r, err := discovery.Register(ctx, w.client, discovery.Instance[struct{}]{Service: "shop", Addr: w.addr})
	if err != nil {
		return err
	}
	<-ctx.Done()
	shutdown := context.WithoutCancel(ctx)
	return errors.Join(r.Drain(shutdown), r.Close(shutdown))
}

func (w *worker) discover(ctx context.Context) error {
	for snapshot, err := range discovery.Watch[struct{}](ctx, w.client, "shop") {
		if err != nil {
			return err
		}
		if len(snapshot.Instances) == 2 {
			w.record("found", "instances", "shop")
		}
	}
	return nil
}
