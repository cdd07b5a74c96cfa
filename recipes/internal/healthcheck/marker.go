package healthcheck

import (
	"errors"
	"time"
	"uuid"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/lastfailure"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/ephemeral"
)

// alertAfter is how long checks fail before the marker is written. A slow start or a short failure raises no alert.
const alertAfter = time.Minute

var (
	errCleared = errors.New("health marker was removed")
	errTaken   = errors.New("health marker has another owner")
)

// marker keeps the key "<name>.unhealthy/<uuid>" in the background. It is not safe for concurrent use.
type marker struct {
	conf  *Config
	since time.Time // of the first failure
	key   *ephemeral.Key
}

// fail records a failed check, and stores it for monitors once checks have failed for long enough.
func (m *marker) fail(cause error) {
	if m.since.IsZero() {
		m.since = time.Now()
	}
	if m.key != nil || time.Since(m.since) < alertAfter {
		return
	}
	m.key = ephemeral.Start(ephemeral.Config{
		Client:   m.conf.Subject.Client,
		Session:  m.conf.Session,
		Key:      m.conf.Subject.Name + layout.UnhealthyDir + uuid.New().String(),
		Conflict: ephemeral.WaitAlways,
		Reserve:  true,
		Taken:    func(client.KV) error { return errTaken },
		Removed:  errCleared,
	}, lastfailure.Value(m.conf.Kind, cause))
}

// clear forgets the failures, and deletes the key.
func (m *marker) clear() {
	if m.key != nil {
		m.key.Discard()
	}
	*m = marker{conf: m.conf}
}
