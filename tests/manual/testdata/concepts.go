package snippets

import (
	"context"

	"github.com/latchkey-go/latchkey/client"
)

var (
	ctx context.Context
	c   *client.Client
)
