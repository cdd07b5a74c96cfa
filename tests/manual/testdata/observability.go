package snippets

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/observe/metrics"
	"github.com/latchkey-go/latchkey/observe/tracing"
)

var (
	c         *client.Client
	endpoints []string
)
