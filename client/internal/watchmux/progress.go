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
	lookup     lookupState
	reliable   bool   // responses follow the events that they cover
	limitation string // see NoProgress
	overdue    bool   // the last request has had no response

	// See coverage.go.
	requests int64 // how many were sent
	settled  int64 // that many of the first requests will get no further response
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
	reliable := reliableProgress(version)
	if err == nil && !reliable {
		m.limit(fmt.Sprintf("etcd %s at %s reports watch progress unreliably; upgrade to 3.4.31, 3.5.13 or later", version, member.Name()))
	}
	if err == nil && !hasFix(version, 36, 18) { // etcd-io/etcd#18089 and #19179
		m.warnCompaction.Do(func() {
			m.cfg.Logger.Warn("on this etcd, a watch that starts at the revision of a compaction can miss a delete; upgrade to 3.4.36, 3.5.18 or later",
				"endpoint", member.Name(), "version", version)
		})
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	p := &m.stream.progress
	if p.lookup = lookupFailed; err == nil {
		p.lookup, p.reliable = lookupDone, reliable
	}
	m.wake.Notify()
}

// NoProgress returns why progress requests have no effect on the current stream, or "" if no reason is known.
func (m *Mux[E]) NoProgress() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.stream.progress.limitation
}

// limit records why the stream has no progress, and logs the first such reason.
func (m *Mux[E]) limit(reason string) {
	m.mu.Lock()
	m.stream.progress.limitation = reason
	m.mu.Unlock()
	m.warnProgress.Do(func() {
		m.cfg.Logger.Warn("idle watches will not advance, and Cache.Sync must read its prefix again", "reason", reason)
	})
}

// reliableProgress reports whether responses to progress requests can be used. Before 3.4.25 and 3.5.8, etcd lets them
// overtake events (etcd-io/etcd#15220), and before 3.4.31 and 3.5.13 it can stop sending them (etcd-io/etcd#17507).
func reliableProgress(version string) bool { return hasFix(version, 31, 13) }

// hasFix reports whether version has a fix that was released in 3.4.patch34, 3.5.patch35 and 3.6.0. A version that cannot
// be parsed passes: the affected releases tell theirs to every user.
func hasFix(version string, patch34, patch35 int) bool {
	var minor, patch int
	if _, err := fmt.Sscanf(version, "3.%d.%d", &minor, &patch); err != nil {
		return true
	}
	return minor > 5 || minor == 5 && patch >= patch35 || minor == 4 && patch >= patch34
}
