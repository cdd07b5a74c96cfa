package lifecycle

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// Scope is one or more names in the namespace of a client. It is an immutable view: the state belongs to the client.
type Scope struct {
	client *client.Client
	table  *table
	names  []string // with the namespace
}

// table has the abandoned tasks of one client.
type table struct {
	mu        sync.Mutex         // protects abandoned, Task.state and Task.allowClose
	abandoned map[string][]*Task // by name; nil when there is none
}

// For returns the scope of the names in the namespace of c. Scopes that share a name share its tasks.
func For(c *client.Client, names ...string) Scope {
	full := make([]string, len(names))
	for i, name := range names {
		full[i] = c.Prefix() + name
	}
	return Scope{client: c, table: client.Local[table](c), names: full}
}

// with returns the scope of the names of both, which must belong to one client.
func (s Scope) with(other Scope) Scope {
	s.names = slices.Concat(s.names, other.names)
	return s
}

// Settle waits until the tasks that have been abandoned so far have ended, or ctx ends. It sends no request.
func (s Scope) Settle(ctx context.Context) error {
	tasks := s.table.find(s.names)
	if len(tasks) == 0 {
		return nil
	}
	if err := s.await(ctx, tasks); err != nil {
		return err
	}
	return s.await(ctx, s.table.find(s.names)) // those that they have abandoned in turn
}

func (s Scope) await(ctx context.Context, tasks []*Task) error {
	for _, t := range tasks {
		select {
		case <-t.done:
		case <-ctx.Done():
			return fmt.Errorf("an earlier call is still being cleaned up: %w", retry.GaveUp(ctx, s.client))
		}
	}
	return nil
}

// Start runs cleanup in the background. The caller must go on to call [Task.Wait] or [Task.Abandon]. The context of
// cleanup ends when the client is closed, which may be before it is called. Close first waits briefly for it.
func (s Scope) Start(cleanup func(context.Context)) *Task {
	t := s.spawn(cleanup)
	t.delayClose()
	return t
}

// Abandon is Start for a cleanup that the caller does not wait for.
func (s Scope) Abandon(cleanup func(context.Context)) *Task {
	t := s.Start(cleanup)
	t.Abandon()
	return t
}

// AfterSession runs wait in the background when a session ends, unless stop was called while the session was live. From the
// moment that it ends, [Scope.Settle] waits for that task. The context of wait ends when the client is closed.
//
// The task is no cleanup: it may wait for a holder, and client.Close does not wait for it.
func (s Scope) AfterSession(session *client.Session, wait func(context.Context)) (stop func()) {
	t := s.newTask()
	t.after = session
	t.Abandon()
	cancel := context.AfterFunc(session.Context(), func() {
		if Closing(session) { // no call follows
			t.finish()
			return
		}
		t.start(wait)
	})
	return func() {
		if session.Err() == nil && cancel() {
			t.finish()
		}
	}
}

// Run calls attempt in the background and returns its error, or that of ctx as soon as ctx ends. So attempt can wait for
// the response to a write, which it needs in order to undo the write, after its caller has given up. Otherwise it must
// return when ctx ends.
//
// Unless Run returns nil, undo is called after attempt, as a cleanup of [Scope.Start] is. If attempt has failed, Run waits
// for undo, for RequestTimeout at most. Run does not call Settle.
func (s Scope) Run(ctx context.Context, attempt func() error, undo func(context.Context)) error {
	result := make(chan error) // unbuffered, so both sides agree on whether the caller has the result
	task := s.spawn(func(life context.Context) {
		err := attempt()
		select {
		case result <- err:
			if err == nil {
				return
			}
		case <-ctx.Done():
		}
		undo(life)
	})
	select {
	case err := <-result:
		if err != nil {
			task.delayClose()
			undoing, cancel := context.WithTimeout(ctx, s.client.RequestTimeout()) // a wait's deadline can be hours away
			defer cancel()
			_ = task.Wait(undoing) // the caller needs the attempt's error
		}
		return err
	case <-ctx.Done():
		task.delayClose()
		task.Abandon()
		return retry.GaveUp(ctx, s.client)
	}
}

// spawn starts a new task.
func (s Scope) spawn(work func(context.Context)) *Task {
	t := s.newTask()
	t.start(work)
	return t
}

func (s Scope) newTask() *Task { return &Task{scope: s, done: make(chan struct{})} }

// start runs work on a goroutine that the client waits for when it is closed.
func (t *Task) start(work func(context.Context)) {
	run := func(ctx context.Context) {
		defer t.finish()
		work(ctx)
	}
	if err := t.scope.client.Go(run); err != nil {
		// The client is closed, so its requests fail at once. The work still has to free what it holds in this process.
		closed, cancel := context.WithCancelCause(context.Background())
		cancel(err)
		go run(closed)
	}
}

// Task is background work in a scope. It is safe for concurrent use.
type Task struct {
	scope Scope
	done  chan struct{}
	state taskState
	// after is the session whose end starts a task of AfterSession, or nil.
	after *client.Session
	// allowClose is set once the task is a cleanup, which client.Close waits for.
	allowClose func()
}

type taskState uint8

const (
	awaited taskState = iota
	abandoned
	finished
)

// Done is closed when the task has ended.
func (t *Task) Done() <-chan struct{} { return t.done }

// Wait is a request: it returns nil when the task has ended. If ctx or the client's RequestTimeout ends first, it abandons
// the task, and returns the context's error with client.ErrUncertain. It may be called again.
func (t *Task) Wait(ctx context.Context) error {
	select {
	case <-t.done:
		return nil
	default:
	}
	ctx, cancel := retry.Bounded(ctx, t.scope.client)
	defer cancel()
	select {
	case <-t.done:
		return nil
	case <-ctx.Done():
		t.Abandon()
		return fmt.Errorf("%w: %w", client.ErrUncertain, retry.GaveUp(ctx, t.scope.client))
	}
}

// Abandon makes later calls of [Scope.Settle] wait for the task. It does nothing if the task has ended or is abandoned.
func (t *Task) Abandon() {
	table := t.scope.table
	table.mu.Lock()
	defer table.mu.Unlock()
	if t.state == awaited {
		t.state = abandoned
		table.add(t)
	}
}

// delayClose makes client.Close wait for the task. It is called at most once.
func (t *Task) delayClose() {
	table := t.scope.table
	table.mu.Lock()
	defer table.mu.Unlock()
	if t.state != finished {
		t.allowClose = t.scope.client.Cleanup()
	}
}

func (t *Task) finish() {
	table := t.scope.table
	table.mu.Lock()
	defer table.mu.Unlock()
	if t.state == abandoned {
		table.remove(t)
	}
	t.state = finished
	if t.allowClose != nil {
		t.allowClose()
	}
	close(t.done)
}

// find returns the abandoned tasks of the names, except those that start only when a live session ends.
func (t *table) find(names []string) []*Task {
	t.mu.Lock()
	defer t.mu.Unlock()
	var tasks []*Task
	for _, name := range names {
		for _, task := range t.abandoned[name] {
			if task.after == nil || task.after.Err() != nil {
				tasks = append(tasks, task)
			}
		}
	}
	return tasks
}

// add records a task under each of its names. t.mu is held.
func (t *table) add(task *Task) {
	if t.abandoned == nil {
		t.abandoned = make(map[string][]*Task)
	}
	for _, name := range task.scope.names {
		t.abandoned[name] = append(t.abandoned[name], task)
	}
}

// remove undoes add. t.mu is held.
func (t *table) remove(task *Task) {
	for _, name := range task.scope.names {
		t.abandoned[name] = slices.DeleteFunc(t.abandoned[name], func(other *Task) bool { return other == task })
		if len(t.abandoned[name]) == 0 {
			delete(t.abandoned, name)
		}
	}
	if len(t.abandoned) == 0 {
		t.abandoned = nil // a map does not shrink
	}
}
