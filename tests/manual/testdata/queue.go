package snippets

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

type Mail struct{ To string }

var (
	ctx       context.Context
	c         *client.Client
	q         *queue.Queue[Mail]
	send      func(context.Context, string) error
	handle    func(context.Context, *queue.Job[Mail]) error
	signups   *queue.Queue[string]
	addresses []string

	errNoMailbox, errMailboxFull, errTryLater error
)
