package snippets

import (
	"net/http"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/console"
)

var (
	c         *client.Client
	endpoints []string
)
