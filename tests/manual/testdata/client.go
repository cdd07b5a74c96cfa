package snippets

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

var (
	ctx      context.Context
	c        *client.Client
	accounts *client.Typed[Account]
	show     func(map[string]Account)
	work     func(context.Context, *client.Client) error
)
