package server

import (
	"context"
	"errors"
	"fmt"
	"io"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/peer"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// peerHandler is the member as its peers see it.
type peerHandler struct{ s *Server }

var _ peer.Handler = peerHandler{}

// Messages lets the reader of a leader's bulk connection write the entries to the WAL
// itself: only further entries wait behind it. No other reader waits for the disk.
func (h peerHandler) Messages(_ uint64, ms []*raftpb.Message, more bool) {
	if h.s.unverified.Load() {
		return
	}
	if !h.s.HasLeader() {
		h.s.leadership.contact.Store(true)
	}
	h.s.loop.step(ms, !more && ms[len(ms)-1].GetType() == raftpb.MsgApp)
}

// Unreachable tells the replica that messages to a peer may be lost, so that
// it probes instead of streaming, and that the leader may be gone.
func (h peerHandler) Unreachable(id uint64) {
	broken := !h.s.alive(id)
	h.s.loop.do(func(r *replica.Replica) {
		r.ReportUnreachable(id)
		if broken {
			h.s.loop.suspect.broken(r, id)
		}
	})
}

// alive reports whether a session with the peer is up.
func (s *Server) alive(id uint64) bool {
	_, ok := s.peers.Active(id)
	return ok
}

func (h peerHandler) Connected(id uint64) { h.s.log.Debug("peer connected", "peer", hex(id)) }

func (h peerHandler) SnapshotSent(id uint64, ok bool) {
	h.s.loop.do(func(r *replica.Replica) { r.ReportSnapshot(id, ok) })
}

func (h peerHandler) Call(ctx context.Context, _ uint64, method byte, body []byte) ([]byte, error) {
	if method == callPing {
		return nil, nil
	}
	if method == callPromote {
		return h.s.servePromote(ctx, body)
	}
	if method == callFingerprint || method == callHashKV {
		return h.s.serveComparison(ctx, method, body)
	}
	return h.s.lessor.serveCall(ctx, method, body)
}

// Snapshot receives a whole checkpoint into a file of its own and then hands
// the replica the message that announces it: when raft asks for it to be
// installed, it is here and durable.
func (h peerHandler) Snapshot(from uint64, m *raftpb.Message, r io.Reader) error {
	if h.s.unverified.Load() {
		return errors.New("this member is not verified yet")
	}
	index := m.GetSnapshot().GetMetadata().GetIndex()
	path, err := h.s.dir.Received.Receive(index, r)
	if err != nil {
		return fmt.Errorf("receive checkpoint %d from %s: %w", index, hex(from), err)
	}
	h.s.log.Info("checkpoint received", "from", hex(from), "index", index, "path", path)
	h.s.loop.step([]*raftpb.Message{m}, false)
	if st, err := h.s.status(h.s.stopped); err == nil && st.Restored < index {
		h.s.dir.Received.Forget(index) // entries came first, or another leader
	}
	return nil
}

// openSnapshot opens the newest checkpoint for a follower. It may be newer
// than the one that raft named: the message is changed to say so, which raft
// allows because the follower answers with the index that it really has.
func (s *Server) openSnapshot(m *raftpb.Message) (peer.Snapshot, error) {
	snap, err := s.keeper.snapshotFor(s.stopped, m.GetTo())
	if err != nil {
		return nil, err
	}
	meta := snap.Meta()
	m.Snapshot = &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{
		Index: &meta.Index, Term: &meta.Term, ConfState: meta.ConfState,
	}}
	return snap, nil
}

// install runs on the appender's goroutine. The machine is replaced by the
// applier between two batches, so nothing is applied to the one that goes.
func (s *Server) install(snap *raftpb.Snapshot) error {
	meta := snap.GetMetadata()
	path, err := s.dir.Received.Claim(meta.GetIndex())
	if err != nil {
		return err
	}
	done := make(chan error, 1)
	s.applier.inbox.put(applyWork{do: func() {
		done <- s.hub.Replace(func() error {
			machine, err := s.keeper.install(path, meta)
			if err == nil {
				s.adopt(machine)
				s.applier.sweeping = true // the sender may have been in the middle of it
			}
			return err
		})
	}})
	select {
	case err := <-done:
		if err == nil {
			s.installed.Add(1)
			s.log.Info("checkpoint installed", "index", meta.GetIndex())
		}
		return err
	case <-s.stopped.Done():
		return context.Cause(s.stopped)
	}
}

// adopt puts a machine that came from another member in place. Watchers keep
// their next revision and read on from the new history.
func (s *Server) adopt(m *state.Machine) {
	s.pardoned.Store(m.Accusations()) // they were of the data that goes
	if s.store.auth.current.Load().Revision() != m.Auth().Revision() {
		s.front.tokens.Clear() // what ended them may have been missed
	}
	s.store.replace(m)
	size := m.Size()
	index, term := m.Applied()
	s.published(batchInfo{
		index: index, term: term,
		revision: m.Revision(), compact: m.CompactRevision(),
		live: size.Live, history: size.History, leaseCount: m.LeaseCount(),
		events: m.History(), roster: rosterOf(m),
		alarms: m.Alarms(), accusations: m.Accusations(),
	})
	later := new(completions)
	s.store.release(index, later)
	later.tell()
}

func hex(id uint64) string { return fmt.Sprintf("%x", id) }
