package snippets

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/observe/clustermetrics"
	"github.com/latchkey-go/latchkey/observe/metrics"
	"github.com/latchkey-go/latchkey/observe/sampler"
	"github.com/latchkey-go/latchkey/observe/tracing"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

var (
	c         *client.Client
	endpoints []string
	ctx       context.Context
	sendMail  queue.Handler[string]
)
