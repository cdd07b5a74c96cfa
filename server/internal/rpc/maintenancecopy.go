package rpc

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"io"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

const (
	// snapshotBlobBytes is the size of a snapshot's parts, etcd's.
	snapshotBlobBytes = 32 << 10
	// snapshotsMax bounds the snapshots that are sent at one time: while one is,
	// the file grows by what is saved.
	snapshotsMax = 4
)

// Snapshot sends the checkpoint file, and after it the SHA-256 of what was
// sent, as a part of its own.
func (s *Maintenance) Snapshot(_ *pb.SnapshotRequest, stream grpc.ServerStreamingServer[pb.SnapshotResponse]) error {
	select {
	case s.copies <- struct{}{}:
		defer func() { <-s.copies }()
	default:
		return wireError(ErrTooManyRequests)
	}
	snap, err := s.custodian.Snapshot(stream.Context())
	if err != nil {
		return wireError(err)
	}
	defer snap.Close()
	w := &blobs{stream: stream, version: s.node.Status().DataVersion, left: snap.Size()}
	sum, buffered := sha256.New(), bufio.NewWriterSize(w, snapshotBlobBytes)
	if _, err := snap.WriteTo(io.MultiWriter(sum, buffered)); err != nil {
		return wireError(err)
	}
	if err := buffered.Flush(); err != nil {
		return wireError(err)
	}
	return stream.Send(&pb.SnapshotResponse{Blob: sum.Sum(nil), Version: w.version})
}

// blobs sends what is written to it in parts of at most snapshotBlobBytes.
type blobs struct {
	stream  grpc.ServerStreamingServer[pb.SnapshotResponse]
	version string
	left    int64 // bytes that are not sent yet
}

func (w *blobs) Write(p []byte) (int, error) {
	for part := range slices.Chunk(bytes.Clone(p), snapshotBlobBytes) { // what is sent may be read later
		w.left -= int64(len(part))
		if err := w.stream.Send(&pb.SnapshotResponse{Blob: part, RemainingBytes: uint64(max(w.left, 0)), Version: w.version}); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}
