package healthcheck

import (
	"cmp"
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/lastfailure"
	"github.com/latchkey-go/latchkey/recipes/internal/ephemeral"
)

// alertAfter is how long checks fail before monitors count the marker. A slow start or a short failure raises no alert.
const alertAfter = time.Minute

var (
	errCleared = errors.New("health marker was removed")
	errTaken   = errors.New("health marker has another owner")
)

// marker keeps the key "<name>.unhealthy/<uuid>" in the background. It is not safe for concurrent use.
type marker struct {
	conf     *Config
	since    time.Time // of the first failure
	alerting bool      // the value has a kind, without which monitors ignore it
	key      *ephemeral.Key
}

// fail records a failed check, and stores it for monitors once checks have failed for long enough.
func (m *marker) fail(cause error) {
	if m.since.IsZero() {
		m.since = time.Now()
	}
	if !m.alerting && time.Since(m.since) >= alertAfter {
		m.alerting = true
		m.store(lastfailure.Value(m.conf.Kind, cause))
	}
}

// withdraw is fail for a process that readers already know. They need the key at once.
func (m *marker) withdraw(cause error) {
	if m.key == nil {
		m.store(lastfailure.Value("", cause))
	}
	m.fail(cause)
}

func (m *marker) store(value []byte) {
	if m.key != nil {
		m.key.Set(func([]byte) []byte { return value })
		return
	}
	m.key = ephemeral.Start(ephemeral.Config{
		Client:   m.conf.Subject.Client,
		Session:  m.conf.Session,
		Key:      lastfailure.MarkerKey(m.conf.Subject.Name, cmp.Or(m.conf.ID, uuid.NewString())),
		Conflict: ephemeral.WaitAlways,
		Taken:    func(client.KV) error { return errTaken },
		Removed:  errCleared,
	}, value)
}

// clear forgets the failures, and deletes the key.
func (m *marker) clear() {
	if m.key != nil {
		m.key.Discard()
	}
	*m = marker{conf: m.conf}
}
