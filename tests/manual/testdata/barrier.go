package snippets

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/barrier"
)

var (
	ctx         context.Context
	c           *client.Client
	importShard func(ctx context.Context, shard, shards int) error
	work        func(context.Context) error
)
