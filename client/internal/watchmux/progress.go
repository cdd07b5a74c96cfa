package watchmux

import (
	"context"
	"fmt"
	"time"
)

// versionTimeout limits how long a progress request waits for the server's version.
const versionTimeout = 2 * time.Second

// progressState decides whether a stream's progress requests are sent, and their responses believed. The server's
// version is looked up before the first request, so a stream that needs no progress costs nothing.
type progressState struct {
	lookup  lookupState
	ordered bool // responses follow the events that they cover
	overdue bool // the last request has had no response
}

type lookupState uint8

const (
	lookupNeeded lookupState = iota
	lookupRunning
	lookupFailed
	lookupDone
)

// request reports whether a progress request can be sent now, or the version must be looked up first. A request whose
// response will not be believed is still sent: it shows that the stream is alive.
func (p *progressState) request() (send, lookUp bool) {
	switch p.lookup {
	case lookupNeeded:
		p.lookup = lookupRunning
		return false, true
	case lookupRunning:
		return false, false
	case lookupFailed:
		p.lookup = lookupNeeded // for the next request
	}
	return true, false
}

// checkVersion finds out whether the member's progress responses can be believed, and wakes the send loop.
func (m *Mux[E]) checkVersion(ctx context.Context, member Member) {
	ctx, cancel := context.WithTimeout(ctx, versionTimeout)
	defer cancel()
	version, err := member.Version(ctx)
	if err == nil && !reliableProgress(version) {
		m.warnVersion.Do(func() {
			m.cfg.Logger.Warn("this etcd reports watch progress ahead of events, or not at all, so idle watches may not advance; "+
				"upgrade to 3.4.31, 3.5.13 or later", "endpoint", member.Name(), "version", version)
		})
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	p := &m.stream.progress
	if p.lookup = lookupFailed; err == nil {
		p.lookup, p.ordered = lookupDone, orderedProgress(version)
	}
	notify(m.wake)
}

func (m *Mux[E]) warnOfProxy(member Member) {
	m.warnProxy.Do(func() {
		m.cfg.Logger.Warn("the endpoint assigns its own watch ids, as etcd grpc-proxy does, so progress cannot be requested "+
			"and idle watches may not advance; connect to the members, or through a TCP proxy", "endpoint", member.Name())
	})
}

// orderedProgress reports whether a server responds to a progress request only after the events that the response covers.
// Older versions of etcd let it overtake them (etcd-io/etcd#15220).
func orderedProgress(version string) bool { return atLeast(version, 25, 8) }

// reliableProgress reports whether a server also keeps responding. Older versions of etcd ignore all requests from one
// that arrives while a watch is catching up until the stream's next event (etcd-io/etcd#17507).
func reliableProgress(version string) bool { return atLeast(version, 31, 13) }

// atLeast reports whether version has a fix that was released in 3.4.patch34, 3.5.patch35 and 3.6.0. A version that cannot
// be parsed passes: the affected releases tell theirs to every user.
func atLeast(version string, patch34, patch35 int) bool {
	var minor, patch int
	if _, err := fmt.Sscanf(version, "3.%d.%d", &minor, &patch); err != nil {
		return true
	}
	return minor > 5 || minor == 5 && patch >= patch35 || minor == 4 && patch >= patch34
}
