package node

import (
	"context"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/internal/wakeup"
)

// Scheduler is the driver's only source of time and concurrency: [Goroutines] in production, an event queue in the
// simulator.
type Scheduler interface {
	Now() time.Time
	// NewTask returns a task that calls step each time it is woken, one call at a time.
	NewTask(name string, step func()) Task

	// Wait receives from ready, or returns the cause of ctx if ctx ends first. Of the tasks, only the appender may wait.
	Wait(ctx context.Context, ready <-chan struct{}) error
	// WithTimeout is context.WithTimeoutCause.
	WithTimeout(parent context.Context, d time.Duration, cause error) (context.Context, context.CancelFunc)
	// Join returns a child of parent that is also canceled when other ends.
	Join(parent, other context.Context) (context.Context, context.CancelFunc)
}

// Task is a step function with one timer. Its methods never block and never call the step themselves.
type Task interface {
	// Wake causes a step that begins after the call. Several calls may share one.
	Wake()
	// WakeAfter sets the timer, replacing the last setting. Cancel clears it.
	WakeAfter(d time.Duration)
	Cancel()
}

// Goroutines is the Scheduler that gives each task a goroutine.
type Goroutines struct {
	now     func() time.Time
	tasks   []*goroutine
	stop    chan struct{}
	running sync.WaitGroup
}

// NewGoroutines returns a Scheduler whose tasks run from Start until Stop.
func NewGoroutines(now func() time.Time) *Goroutines {
	return &Goroutines{now: now, stop: make(chan struct{})}
}

// Now implements Scheduler.
func (g *Goroutines) Now() time.Time { return g.now() }

// NewTask implements Scheduler. It must be called before Start.
func (g *Goroutines) NewTask(_ string, step func()) Task {
	t := &goroutine{step: step, wake: wakeup.New(), timer: time.NewTimer(time.Hour)}
	t.Cancel()
	g.tasks = append(g.tasks, t)
	return t
}

// Wait implements Scheduler.
func (*Goroutines) Wait(ctx context.Context, ready <-chan struct{}) error {
	select {
	case <-ready:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// WithTimeout implements Scheduler.
func (*Goroutines) WithTimeout(parent context.Context, d time.Duration, cause error) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(parent, d, cause)
}

// Join implements Scheduler.
func (*Goroutines) Join(parent, other context.Context) (context.Context, context.CancelFunc) {
	return ctxjoin.WithCancel(parent, other)
}

// Start starts the goroutines.
func (g *Goroutines) Start() {
	for _, t := range g.tasks {
		g.running.Go(func() {
			for {
				select {
				case <-g.stop:
					return
				case <-t.wake:
				case <-t.timer.C:
				}
				t.step()
			}
		})
	}
}

// Stop ends the goroutines and waits for the steps under way.
func (g *Goroutines) Stop() {
	close(g.stop)
	g.running.Wait()
}

type goroutine struct {
	step  func()
	wake  wakeup.Signal
	timer *time.Timer
}

func (t *goroutine) Wake() {
	t.wake.Notify()
}

func (t *goroutine) WakeAfter(d time.Duration) { t.timer.Reset(d) }
func (t *goroutine) Cancel()                   { t.timer.Stop() }
