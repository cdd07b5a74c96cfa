package snippets

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

type Mail struct{ To string }

var (
	ctx     context.Context
	c       *client.Client
	podName string
	work    func(context.Context) error
	write   func(context.Context, fence.Token) error
	lead    func(context.Context, *election.Leadership[string]) error
	send    func(context.Context, Mail) error

	// The parts of the other libraries.
	runElector func(ctx context.Context, onStartedLeading func(context.Context))
	mutex      interface {
		LockContext(context.Context) error
		UnlockContext(context.Context) (bool, error)
		Until() time.Time
	}
	inspector interface {
		DeleteTask(queue, id string) error
	}
	info struct {
		ID, Queue, Type string
		Payload         []byte
		NextProcessAt   time.Time
	}
	tasks *queue.Queue[queue.Task]
)
