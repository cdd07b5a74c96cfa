package snippets

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/recipes/rate"
)

type Sync struct{ Tenant string }

var (
	ctx          context.Context
	c            *client.Client
	crm          *rate.Limiter
	syncs        *queue.Queue[Sync]
	tenant, user string
	callPartner  func(ctx context.Context, tenant string) error
)
