// Package unhealthy keeps a leased key for a candidate or an instance whose health check keeps failing. Such a process has
// no other key, so without this one a monitor could not tell an outage from a shutdown.
package unhealthy

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/ephemeral"
	"github.com/latchkey-go/latchkey/recipes/internal/naming"
)

const (
	// markAfter is how long checks fail before the key is written. A slow start or a short failure writes nothing.
	markAfter = time.Minute
	// errorBytesMax limits the stored text of the check's error.
	errorBytesMax = 256
)

// The values of Marker.Kind.
const (
	Election = "election"
	Service  = "service"
)

var (
	errCleared = errors.New("health marker was removed")
	errTaken   = errors.New("health marker has another owner")
)

// Marker is the key "<name>.unhealthy/<id>". It is not safe for concurrent use. The methods of a nil Marker do nothing.
type Marker struct {
	Client     *client.Client
	Session    *client.Session // nil for the client's default session
	Kind, Name string

	since time.Time // of the first failure; zero after Clear
	key   *ephemeral.Key
}

// record is the key's value. Readers recognize it by its first field.
type record struct {
	Kind  string `json:"unhealthy"`
	Error string `json:"error"`
}

// Fail records a failed check, and writes the key in the background once checks have failed for long enough.
func (m *Marker) Fail(cause error) {
	switch {
	case m == nil || m.key != nil:
	case m.since.IsZero():
		m.since = time.Now()
	case time.Since(m.since) >= markAfter:
		value, _ := json.Marshal(record{m.Kind, naming.Truncate(cause.Error(), errorBytesMax)}) // cannot fail
		m.key = ephemeral.Start(ephemeral.Config{
			Client: m.Client, Session: m.Session, Key: m.Name + ".unhealthy/" + uuid.NewString(),
			Taken: func(client.KV) error { return errTaken }, Removed: errCleared,
		}, value)
	}
}

// Clear forgets the failures, and deletes the key in the background.
func (m *Marker) Clear() {
	if m == nil {
		return
	}
	if m.key != nil {
		ended, cancel := context.WithCancel(context.Background())
		cancel()
		_ = m.key.Remove(ended) // says only that the removal continues
	}
	m.since, m.key = time.Time{}, nil
}
