// Package unhealthy keeps a leased key for a candidate or an instance whose health check keeps failing. Such a process has
// no other key, so without this one a monitor could not tell an outage from a shutdown.
package unhealthy

import (
	"context"
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/lastfailure"
	"github.com/latchkey-go/latchkey/recipes/internal/ephemeral"
)

// markAfter is how long checks fail before the key is written. A slow start or a short failure writes nothing.
const markAfter = time.Minute

// The values of Marker.Kind.
const (
	Election = lastfailure.Election
	Service  = lastfailure.Service
)

var (
	errCleared = errors.New("health marker was removed")
	errTaken   = errors.New("health marker has another owner")
)

// Marker is the key "<name>.unhealthy/<id>". It is not safe for concurrent use. The methods of a nil Marker do nothing.
type Marker struct {
	Client  *client.Client
	Session *client.Session // nil for the client's default session
	Kind    lastfailure.Kind
	Name    string

	since time.Time // of the first failure; zero after Clear
	key   *ephemeral.Key
}

// Fail records a failed check, and writes the key in the background once checks have failed for long enough.
func (m *Marker) Fail(cause error) {
	switch {
	case m == nil || m.key != nil:
	case m.since.IsZero():
		m.since = time.Now()
	case time.Since(m.since) >= markAfter:
		m.key = ephemeral.Start(ephemeral.Config{
			Client: m.Client, Session: m.Session, Key: m.Name + ".unhealthy/" + uuid.NewString(),
			Taken: func(client.KV) error { return errTaken }, Removed: errCleared,
		}, lastfailure.Value(m.Kind, cause))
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
