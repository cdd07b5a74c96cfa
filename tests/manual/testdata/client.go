package snippets

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

var (
	ctx      context.Context
	c        *client.Client
	accounts *client.Typed[Account]
)
