package rpc

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"io"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/internal/symptom"
	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
)

const (
	// snapshotBlobBytes is the size of a snapshot's parts, etcd's.
	snapshotBlobBytes = 32 << 10
	// snapshotsMax bounds the snapshots that are sent at one time: each may need a temporary copy of the checkpoint.
	snapshotsMax = 4

	// A reader must take snapshotStepBytes in each snapshotStallTimeout, or in snapshotYieldTimeout while another request
	// waits for its slot. That request waits for snapshotSlotWait at most.
	snapshotStepBytes    = 1 << 20
	snapshotStallTimeout = 30 * time.Second
	snapshotYieldTimeout = 2 * time.Second
	snapshotSlotWait     = 2 * snapshotYieldTimeout
)

var errSlowReader = status.Errorf(codes.Unavailable,
	"latchkey: snapshot cut off: the reader took less than %d MiB in %s, or in %s while another snapshot waited",
	snapshotStepBytes>>20, snapshotStallTimeout, snapshotYieldTimeout)

// snapshotSlots limits the snapshots that are being sent, and takes the slots of slow readers away.
type snapshotSlots struct {
	taken  chan struct{} // holds a value for each slot in use
	wanted chan struct{} // unbuffered: the supervisor of a slow reader receives, and so passes its slot to the sender
}

func newSnapshotSlots() snapshotSlots {
	return snapshotSlots{taken: make(chan struct{}, snapshotsMax), wanted: make(chan struct{})}
}

func (s snapshotSlots) acquire(ctx context.Context) error {
	select {
	case s.taken <- struct{}{}: // a free slot comes before a slow reader's
		return nil
	default:
	}
	select {
	case s.taken <- struct{}{}:
	case s.wanted <- struct{}{}:
	case <-time.After(snapshotSlotWait):
		return rpcresult.ErrTooManyRequests
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	return nil
}

// supervise gives up a slot when steps is closed, or when the reader is too slow; only then it returns an error.
func (s snapshotSlots) supervise(steps <-chan struct{}) error {
	var wanted <-chan struct{} // nil while the reader is fast enough to keep its slot
	for timer := time.NewTimer(snapshotYieldTimeout); ; {
		select {
		case _, more := <-steps:
			if !more {
				<-s.taken
				return nil
			}
			wanted = nil
			timer.Reset(snapshotYieldTimeout)
		case <-wanted:
			return errSlowReader
		case <-timer.C:
			if wanted != nil {
				<-s.taken
				return errSlowReader
			}
			wanted = s.wanted
			timer.Reset(snapshotStallTimeout - snapshotYieldTimeout)
		}
	}
}

// Snapshot sends the checkpoint file, and after it the SHA-256 of what was sent, as a part of its own. A slow reader
// loses its snapshot and its slot at once, and gets the error when it reads again: a blocked Send cannot be interrupted.
func (s *Maintenance) Snapshot(_ *pb.SnapshotRequest, stream grpc.ServerStreamingServer[pb.SnapshotResponse]) error {
	if hasMetadata(stream.Context(), latchkeyv1.Current) {
		if err := s.ConfirmCurrent(stream.Context()); err != nil {
			return status.Errorf(codes.FailedPrecondition, "%v: %v", symptom.ErrNotCurrent, err)
		}
	}
	if err := s.slots.acquire(stream.Context()); err != nil {
		return wireError(err)
	}
	snap, err := s.custodian.Snapshot(stream.Context())
	if err != nil {
		<-s.slots.taken
		return wireError(err)
	}
	steps := wakeup.New()
	cutOff := make(chan error, 1)
	go func() {
		err := s.slots.supervise(steps)
		_ = snap.Close() // it was only read
		if err != nil {  // the reader may never see it
			s.log.Warn("snapshot cut off: its reader is too slow", "bytes", snap.Size())
		}
		cutOff <- err
	}()
	err = sendSnapshot(snap, &blobs{stream: stream, steps: steps, version: s.node.Status().DataVersion, left: snap.Size()})
	close(steps)
	if reason := <-cutOff; err != nil {
		return cmp.Or(reason, wireError(err))
	}
	return nil
}

func sendSnapshot(snap rpcresult.Snapshot, w *blobs) error {
	sum, buffered := sha256.New(), bufio.NewWriterSize(w, snapshotBlobBytes)
	if _, err := snap.WriteTo(io.MultiWriter(sum, buffered)); err != nil {
		return err
	}
	if err := buffered.Flush(); err != nil {
		return err
	}
	return w.stream.Send(&pb.SnapshotResponse{Blob: sum.Sum(nil), Version: w.version})
}

// blobs sends what is written to it in parts of at most snapshotBlobBytes.
type blobs struct {
	stream  grpc.ServerStreamingServer[pb.SnapshotResponse]
	steps   wakeup.Signal // another snapshotStepBytes were sent
	version string
	left    int64 // bytes that are not sent yet
	stepped int   // bytes since the last step
}

func (w *blobs) Write(p []byte) (int, error) {
	for part := range slices.Chunk(bytes.Clone(p), snapshotBlobBytes) { // what is sent may be read later
		w.left -= int64(len(part))
		if err := w.stream.Send(&pb.SnapshotResponse{Blob: part, RemainingBytes: uint64(max(w.left, 0)), Version: w.version}); err != nil {
			return 0, err
		}
		if w.stepped += len(part); w.stepped >= snapshotStepBytes {
			w.stepped = 0
			w.steps.Notify()
		}
	}
	return len(p), nil
}
