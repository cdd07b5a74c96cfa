package peer

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"
	"net"
	"os"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/internal/backoff"
)

const chunkBytes = 256 << 10 // of a checkpoint in one frame

// lingerTimeout is how long a refused sender may take to notice, before it is cut off and the reason is lost.
const lingerTimeout = time.Second

// snapshotBackoff spaces the transfers to a member while they fail. Each one reads the whole checkpoint.
var snapshotBackoff = backoff.Policy{Min: time.Second, Max: time.Minute}

var (
	errBusy           = errors.New("a snapshot is being received already")
	errStalled        = errors.New("snapshot makes no progress")
	errNotReadToEnd   = errors.New("handler returned before the snapshot's end")
	errSnapshotDigest = errors.New("snapshot's size or SHA-256 differs from what was sent")
)

// startSnapshot sends the checkpoint of a MsgSnap on a goroutine of its own. One a member: the replica asks for a second one
// only after it was told that the first has ended, or as a new leader.
func (t *Transport) startSnapshot(r *remote, m *raftpb.Message) {
	if !t.enter() {
		return
	}
	defer t.wg.Done()
	if r == nil || r.err != nil || !r.sending.CompareAndSwap(false, true) {
		t.counters.dropped.Add(1)
		t.cfg.Handler.SnapshotSent(m.GetTo(), false)
		return
	}
	m = proto.CloneOf(m) // it is rewritten, and raft's own is read-only
	t.wg.Go(func() {
		began := time.Now()
		size, err := r.sendSnapshot(m)
		r.sending.Store(false) // before the report: raft may send the next one at once
		if err != nil {
			t.log.Warn("could not send a snapshot", "peer", formatID(r.id), "reason", err.Error())
			r.pauseAfterFailedSnapshot()
		} else {
			r.failed.Store(0)
			t.log.Info("sent a snapshot", "peer", formatID(r.id), "bytes", size, "index", m.GetSnapshot().GetMetadata().GetIndex(), "took", time.Since(began))
		}
		t.cfg.Handler.SnapshotSent(r.id, err == nil)
	})
}

// pauseAfterFailedSnapshot delays the report of a repeated failure, and with it the next transfer. A new session ends the
// pause, since the member may have been repaired and restarted. So do writes that do not commit: the quorum may need it.
func (r *remote) pauseAfterFailedSnapshot() {
	failures := int(r.failed.Add(1))
	if failures == 1 {
		return
	}
	ctx, cancel := context.WithTimeout(r.ctx, snapshotBackoff.Delay(failures-2))
	defer cancel()
	session := r.since.Load()
	for backoff.Sleep(ctx, r.t.timing.pulse) {
		if now := r.since.Load(); now != nil && now != session {
			return
		}
		if check := r.t.cfg.CheckCommits; check != nil && check(ctx) != nil {
			return
		}
	}
}

// sendSnapshot returns nil when the member has said that it has the checkpoint durably.
func (r *remote) sendSnapshot(m *raftpb.Message) (size int64, err error) {
	snapshot, err := r.t.cfg.OpenSnapshot(m)
	if err != nil {
		return 0, fmt.Errorf("open snapshot: %w", err)
	}
	c, err := r.open(r.ctx, kindSnapshot)
	if err != nil {
		return 0, errors.Join(err, snapshot.Close())
	}
	defer c.Close()
	defer context.AfterFunc(r.ctx, func() { _ = c.Close() })()
	result := make(chan error, 1) // has one sender
	r.t.wg.Go(func() {
		_, _, err := c.expect(frameDone)
		if err != nil {
			_ = c.Close() // there is no use in sending the rest
		}
		result <- err
	})
	w := &snapshotWriter{conn: c, stall: r.t.timing.stall, hash: sha256.New()}
	err = w.copy(m, snapshot)
	err = errors.Join(err, snapshot.Close()) // now: an open one keeps the checkpoint from reusing pages
	if err != nil {
		_ = c.Close()
	}
	reason := r.awaitResult(result)
	if err == nil || !errors.Is(reason, net.ErrClosed) { // the other side may have said why it failed
		err = errors.Join(err, reason)
	}
	if err != nil {
		err = errors.Join(context.Cause(r.ctx), err)
	}
	return w.size, err
}

// awaitResult waits while the member verifies a snapshot. That takes time in proportion to the size, and the protocol reports
// no progress of it, so the wait lasts as long as the member has a session. To give up earlier would gain nothing: the member
// refuses another snapshot meanwhile. If only the snapshot's connection is lost, TCP's keepalive ends it.
func (r *remote) awaitResult(result <-chan error) error {
	ticker := time.NewTicker(r.t.timing.pulse)
	defer ticker.Stop()
	for seen := time.Now(); time.Since(seen) < r.t.timing.stall; {
		select {
		case err := <-result:
			return err
		case <-ticker.C:
		}
		if r.since.Load() != nil {
			seen = time.Now()
		}
	}
	return errSilent
}

// snapshotWriter cuts a checkpoint into frames.
type snapshotWriter struct {
	conn  *connection
	stall time.Duration // for one frame
	hash  hash.Hash
	size  int64
	frame []byte // reused
}

// copy sends head, data and end.
func (w *snapshotWriter) copy(m *raftpb.Message, s Snapshot) error {
	m.GetSnapshot().Data = nil
	encoded, err := proto.Marshal(m)
	if err != nil {
		return fmt.Errorf("encode snapshot message: %w", err)
	}
	size := binary.LittleEndian.AppendUint64(nil, uint64(s.Size()))
	if err := w.send(sealed(frameHead, size, encoded)); err != nil {
		return err
	}
	chunks := bufio.NewWriterSize(w, chunkBytes)
	if _, err := s.WriteTo(chunks); err != nil {
		return fmt.Errorf("read snapshot: %w", err)
	}
	if err := chunks.Flush(); err != nil {
		return err
	}
	if w.size != s.Size() {
		return fmt.Errorf("snapshot has %d bytes, not the announced %d", w.size, s.Size())
	}
	return w.send(sealed(frameEnd, size, w.hash.Sum(nil)))
}

// Write sends bytes of the checkpoint.
func (w *snapshotWriter) Write(p []byte) (int, error) {
	for data := range slices.Chunk(p, chunkBytes) {
		w.hash.Write(data)
		w.size += int64(len(data))
		w.frame = append(begin(w.frame), data...)
		if err := w.send(seal(w.frame, frameData)); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}

func (w *snapshotWriter) send(frame []byte) error {
	err := w.conn.SetWriteDeadline(time.Now().Add(w.stall))
	if err == nil {
		_, err = w.conn.top.Write(frame)
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = errStalled
	}
	return err
}

// serveSnapshot receives one checkpoint and tells the sender what became of it. Close ends it by closing the connection.
func (t *Transport) serveSnapshot(in *inbound) {
	err := errBusy
	if t.incoming.TryLock() {
		err = t.receiveSnapshot(in)
		t.incoming.Unlock()
	}
	if err == nil {
		in.say(sealed(frameDone))
		return
	}
	t.log.Warn("could not receive a snapshot", "peer", formatID(in.from), "reason", err.Error())
	in.say(refusal(err))
	// To close now, with bytes unread, would take the reason back.
	if in.Conn.SetReadDeadline(time.Now().Add(lingerTimeout)) == nil {
		_, _ = io.Copy(io.Discard, in.Conn)
	}
}

func (t *Transport) receiveSnapshot(in *inbound) error {
	in.in.silence = t.timing.stall
	kind, body, err := in.in.next()
	if err != nil {
		return fmt.Errorf("read snapshot header: %w", err)
	}
	if kind != frameHead || len(body) < sizeBytes {
		return errFraming
	}
	size := binary.LittleEndian.Uint64(body)
	m := &raftpb.Message{}
	if err := proto.Unmarshal(body[sizeBytes:], m); err != nil {
		return fmt.Errorf("decode snapshot message: %w", err)
	}
	if m.GetType() != raftpb.MsgSnap || m.GetTo() != t.cfg.ID || m.GetFrom() != in.from || m.GetSnapshot().GetMetadata() == nil {
		t.counters.rejected.Add(1)
		return fmt.Errorf("%v from %x to %x is not a snapshot for this member", m.GetType(), m.GetFrom(), m.GetTo())
	}
	r := &snapshotReader{in: in.in, hash: sha256.New(), left: size, total: size}
	if err := t.cfg.Handler.Snapshot(in.from, m, r); err != nil {
		return fmt.Errorf("store snapshot: %w", err)
	}
	if r.err != io.EOF {
		return errNotReadToEnd
	}
	return nil
}

// snapshotReader joins the frames of a checkpoint. err is sticky, and io.EOF only after everything was verified.
type snapshotReader struct {
	in    *reader
	hash  hash.Hash
	left  uint64 // bytes that are still to come
	total uint64
	data  []byte // the unread part of a frame
	err   error
}

func (r *snapshotReader) Read(p []byte) (int, error) {
	for len(r.data) == 0 && r.err == nil {
		r.err = r.next()
	}
	if r.err != nil {
		return 0, r.err
	}
	n := copy(p, r.data)
	r.data = r.data[n:]
	return n, nil
}

// next takes the next frame. A connection that ends without the end frame was cut.
func (r *snapshotReader) next() error {
	kind, body, err := r.in.next()
	switch {
	case err == io.EOF:
		return fmt.Errorf("read snapshot: %w", io.ErrUnexpectedEOF)
	case errors.Is(err, errSilent):
		return errStalled
	case err != nil:
		return fmt.Errorf("read snapshot: %w", err)
	case kind == frameData && len(body) > 0:
		if uint64(len(body)) > r.left {
			return errSnapshotDigest
		}
		r.left -= uint64(len(body))
		r.hash.Write(body)
		r.data = body
		return nil
	case kind == frameEnd && len(body) == sizeBytes+sha256.Size:
		if r.left != 0 || binary.LittleEndian.Uint64(body) != r.total || !bytes.Equal(body[sizeBytes:], r.hash.Sum(nil)) {
			return errSnapshotDigest
		}
		return io.EOF
	}
	return errFraming
}
