// Package snippets declares what the manual's Go snippets use without declaring it.
package snippets

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/cache"
	"github.com/latchkey-go/latchkey/recipes/counter"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/discovery/discoverygrpc"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/membership"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

type (
	Limit struct{}
	Mail  struct{ To string }
	Order struct{ ID int }
	Tags  struct{}
)

var (
	ctx    context.Context
	c      *client.Client
	q      *queue.Queue[Mail]
	orders *pubsub.Topic[Order]

	outdated func() bool
	send     func(context.Context, string) error
	ship     func(context.Context, Order) error
	work     func(context.Context) error
	write    func(context.Context, fence.Token) error
)
