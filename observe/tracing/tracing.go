// Package tracing makes OpenTelemetry spans of what the recipes do, and carries the trace
// context from Enqueue and Publish to the handler in the headers of jobs and messages.
// It follows the semantic conventions for messaging; [docs/observability.md] is the guide.
//
//	c, err := client.New(client.Config{Endpoints: endpoints, Hooks: tracing.New(tracing.Config{}).Hooks()})
//
// A header that the caller sets takes precedence. A job or message that the headers would push over a size limit goes
// without them. A queue's Producer still packs traced jobs.
//
// It uses OpenTelemetry's API only. The program chooses the SDK and the exporter.
//
// This package is part of the core, and has no extras. See [Core and extras].
//
// # Spans
//
//   - "send <queue or topic>" is a producer span, and a child of the caller's span. In a transaction, its parent comes
//     from the context of Update, of Msg.Tx or of the job. An SQL outbox makes this span in its Enqueue or Publish, and
//     its relay adds none.
//   - "process <queue or topic>" is a consumer span for each attempt. It is a child of the send, and also links to the
//     send. With [Config.NewRoot], or for a batch of several messages, it has only the links.
//   - "wait lock", "wait election" and so on are internal spans with the attribute latchkey.name. Each is a child of the
//     caller's span.
//
// A handler's context carries the process span, and so do Delivery.Context and Batch.Context. In a Subscribe loop,
// [Tracer.Extract] returns a context with the publisher's trace.
//
// By default the trace context is stored in the headers traceparent, tracestate and baggage. The requests of a service
// in package pubsub carry no trace context.
//
// [docs/observability.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/observability.md
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
package tracing

import (
	"context"
	"strings"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/latchkey-go/latchkey/client/hooks"
)

const scope = "github.com/latchkey-go/latchkey/observe/tracing"

// Attributes for which the conventions have no name.
const (
	recipeKey  = attribute.Key("latchkey.recipe")
	nameKey    = attribute.Key("latchkey.name")
	outcomeKey = attribute.Key("latchkey.outcome")
	attemptKey = attribute.Key("latchkey.attempt")
)

// Config configures a Tracer. The zero value is ready to use.
type Config struct {
	// Provider makes the spans. Default: OpenTelemetry's global one.
	Provider trace.TracerProvider
	// Propagator writes and reads the headers. Default: W3C Trace Context and Baggage.
	Propagator propagation.TextMapPropagator
	// NewRoot gives each handler a trace of its own, which links to the producer's span,
	// instead of continuing the producer's trace. It suits jobs that run hours later.
	NewRoot bool
}

// Tracer traces the clients that have its hooks.
type Tracer struct {
	tracer     trace.Tracer
	propagator propagation.TextMapPropagator
	newRoot    bool
}

// New returns a Tracer.
func New(conf Config) *Tracer {
	if conf.Provider == nil {
		conf.Provider = otel.GetTracerProvider()
	}
	if conf.Propagator == nil {
		conf.Propagator = propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{})
	}
	return &Tracer{
		tracer:     conf.Provider.Tracer(scope, trace.WithSchemaURL(semconv.SchemaURL)),
		propagator: conf.Propagator, newRoot: conf.NewRoot,
	}
}

// Hooks returns the value for client.Config.Hooks.
func (t *Tracer) Hooks() hooks.Set { return hooks.Set{Begin: t.begin} }

// Extract returns ctx with the trace context in the headers of a job or message. It is for
// loops that have no handler, such as that of Subscribe.
func (t *Tracer) Extract(ctx context.Context, header map[string]string) context.Context {
	return t.propagator.Extract(ctx, propagation.MapCarrier(header))
}

func (t *Tracer) begin(ctx context.Context, a hooks.Activity) (context.Context, func(hooks.Result)) {
	var span trace.Span
	switch a.Kind {
	case hooks.Wait:
		// The name is an attribute only: that of a span must not contain an id.
		ctx, span = t.tracer.Start(ctx, "wait "+string(a.Recipe), trace.WithAttributes(
			recipeKey.String(string(a.Recipe)), nameKey.String(text(a.Name))))
	case hooks.Send:
		ctx, span = t.send(ctx, a)
	case hooks.Process:
		ctx, span = t.process(ctx, a)
	default: // holds, sessions and abandoned handlers may last for months
		return ctx, nil
	}
	return ctx, func(r hooks.Result) { end(span, r) }
}

func (t *Tracer) send(ctx context.Context, a hooks.Activity) (context.Context, trace.Span) {
	attrs := messaging(a, "send", semconv.MessagingOperationTypeSend)
	if a.Count > 1 {
		attrs = append(attrs, semconv.MessagingBatchMessageCount(a.Count))
	}
	ctx, span := t.tracer.Start(ctx, "send "+text(a.Name), trace.WithSpanKind(trace.SpanKindProducer), trace.WithAttributes(attrs...))
	t.propagator.Inject(ctx, propagation.MapCarrier(a.Header))
	return ctx, span
}

// process starts a span that links to the producer of each message. With one message it
// is also the child of that producer. It is never the child of what started the worker.
func (t *Tracer) process(ctx context.Context, a hooks.Activity) (context.Context, trace.Span) {
	attrs := messaging(a, "process", semconv.MessagingOperationTypeProcess)
	if a.Group != "" {
		attrs = append(attrs, semconv.MessagingConsumerGroupName(text(a.Group)))
	}
	ctx = trace.ContextWithSpanContext(ctx, trace.SpanContext{})
	opts := []trace.SpanStartOption{trace.WithSpanKind(trace.SpanKindConsumer)}
	for _, m := range a.Messages {
		sent := t.Extract(ctx, m.Header)
		if producer := trace.SpanContextFromContext(sent); producer.IsValid() {
			opts = append(opts, trace.WithLinks(trace.Link{
				SpanContext: producer, Attributes: []attribute.KeyValue{semconv.MessagingMessageID(m.ID)},
			}))
		}
		if len(a.Messages) == 1 {
			ctx, attrs = sent, append(attrs, semconv.MessagingMessageID(m.ID), attemptKey.Int(m.Attempt))
		}
	}
	if len(a.Messages) > 1 {
		attrs = append(attrs, semconv.MessagingBatchMessageCount(len(a.Messages)))
	}
	if t.newRoot {
		opts = append(opts, trace.WithNewRoot())
	}
	return t.tracer.Start(ctx, "process "+text(a.Name), append(opts, trace.WithAttributes(attrs...))...)
}

func messaging(a hooks.Activity, operation string, kind attribute.KeyValue) []attribute.KeyValue {
	return []attribute.KeyValue{
		semconv.MessagingSystemKey.String("latchkey"), semconv.MessagingOperationName(operation), kind,
		semconv.MessagingDestinationName(text(a.Name)), recipeKey.String(string(a.Recipe)),
	}
}

func end(span trace.Span, r hooks.Result) {
	span.SetAttributes(outcomeKey.String(string(r.Outcome)))
	if r.ID != "" {
		span.SetAttributes(semconv.MessagingMessageID(r.ID))
	}
	switch r.Outcome {
	case hooks.OK, hooks.Staged, hooks.Busy, hooks.Duplicate, hooks.Canceled, hooks.Returned: // not failures
	default:
		description := string(r.Outcome)
		if r.Err != nil {
			description = text(r.Err.Error())
		}
		span.SetAttributes(semconv.ErrorTypeKey.String(string(r.Outcome)))
		span.SetStatus(codes.Error, description)
	}
	span.End()
}

// text makes a string valid UTF-8. An exporter drops a whole batch of spans for one that is not.
func text(s string) string { return strings.ToValidUTF8(s, "?") }
