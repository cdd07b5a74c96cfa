package store

import (
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
)

// Recipe reports the activities of topics to a client's hooks.
var Recipe = &report.Recipe{Name: hooks.Topic, Outcomes: []report.Outcome{
	{Err: client.ErrUncertain, Is: hooks.Uncertain}, {Err: ErrDuplicate, Is: hooks.Duplicate}, {Err: ErrClosed, Is: hooks.Closed},
}}

// Reporter reports the errors of a topic that have no caller to return to. It is safe for concurrent use.
type Reporter struct {
	client  *client.Client
	topic   string
	guarded bool // see report.Subject.Guarded
}

// Trouble reports an error that is retried.
func (r *Reporter) Trouble(operation string, err error) {
	subject := Recipe.For(r.client, r.topic)
	if r.guarded {
		subject = subject.Guarded()
	}
	subject.Trouble("topic operation failed and will be retried", err, "operation", operation)
}
