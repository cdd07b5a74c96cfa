package snippets

import (
	"context"

	"github.com/latchkey-go/latchkey/server"
)

var ctx context.Context
