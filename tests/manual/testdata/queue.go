package snippets

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

type Mail struct{ To string }

var (
	ctx  context.Context
	c    *client.Client
	q    *queue.Queue[Mail]
	send func(context.Context, string) error
)
