// Package caller lets the agent tell the recipes for which process it acts. Locks, leaderships, workers, consumers and
// failed attempts then name that process to operators, in place of the agent's own.
package caller

import (
	"context"
	"os"
	"strconv"
	"sync"

	"github.com/latchkey-go/latchkey/internal/layout"
)

// hostBytesMax bounds a host name, which is stored with every lock and failed attempt.
const hostBytesMax = 128

// Process names a process for people to read. It is not an identity: two containers can have the same.
type Process struct {
	Host string
	PID  int // 0 if it is not known
}

// String returns "HOST/PID", or the host alone.
func (p Process) String() string { return p.join("/") }

// WithColon returns "HOST:PID", or the host alone. Queues and batches store that form.
func (p Process) WithColon() string { return p.join(":") }

func (p Process) join(separator string) string {
	if p.PID == 0 {
		return p.Host
	}
	return p.Host + separator + strconv.Itoa(p.PID)
}

// Self returns the running process.
func Self() Process { return self() }

var self = sync.OnceValue(func() Process {
	host, _ := os.Hostname() // may be empty
	return Process{Host: host, PID: os.Getpid()}
})

type processKey struct{}

// With returns a context whose calls are made for p. The contexts of the locks and handlers that come of those calls
// inherit p. A long host name is cut.
func With(ctx context.Context, p Process) context.Context {
	p.Host = layout.TruncateText(p.Host, hostBytesMax)
	return context.WithValue(ctx, processKey{}, p)
}

// Lookup returns the process that [With] has named, if any. It can equal [Self], as in two containers of a pod.
func Lookup(ctx context.Context) (Process, bool) {
	p, ok := ctx.Value(processKey{}).(Process)
	return p, ok
}

// Of returns the process that [With] has named, or else [Self].
func Of(ctx context.Context) Process {
	if p, ok := Lookup(ctx); ok {
		return p
	}
	return Self()
}
