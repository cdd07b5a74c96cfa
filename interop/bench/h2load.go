package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

const h2loadCalls = 200_000

// putByH2load puts through a client in C that costs next to nothing, so that the rate
// is the servers' own: 16 connections to the leader with 32 calls each.
func putByH2load(ctx context.Context, s *scaleRun) error {
	if _, err := exec.LookPath("h2load"); err != nil {
		return fmt.Errorf("install nghttp2's client programs (Debian: nghttp2-client): %w", err)
	}
	leader, err := s.cluster.Leader(ctx)
	if err != nil {
		return err
	}
	body, err := bodyFile(&pb.PutRequest{Key: []byte(scaleKey(0)), Value: []byte(payload)})
	defer os.Remove(body)
	if err != nil {
		return err
	}
	n, start := s.number(h2loadCalls), time.Now()
	out, err := exec.CommandContext(ctx, "h2load", "-n", strconv.Itoa(n), "-c16", "-m32", "-d", body,
		"-H", "te: trailers", "-H", "content-type: application/grpc",
		s.cluster.Members[leader].ClientURL+pb.KV_Put_FullMethodName).CombinedOutput()
	if err != nil {
		return fmt.Errorf("h2load: %w\n%s", err, out)
	}
	if err := s.noteCost(start, n); err != nil {
		return err
	}
	// h2load does not know gRPC's status: to it, a refusal is a success.
	got, err := s.conn(0).Get(ctx, scaleKey(0))
	if err == nil && (len(got.Kvs) != 1 || got.Kvs[0].Version != int64(n)) {
		err = fmt.Errorf("not all of %d puts were made:\n%s", n, out)
	}
	return err
}

// bodyFile writes the body of a call to a temporary file.
func bodyFile(request proto.Message) (path string, err error) {
	prefix := binary.BigEndian.AppendUint32([]byte{0}, uint32(proto.Size(request)))
	body, err := proto.MarshalOptions{}.MarshalAppend(prefix, request)
	if err != nil {
		return "", err
	}
	f, err := os.CreateTemp("", "bench-body-")
	if err != nil {
		return "", err
	}
	_, err = f.Write(body)
	return f.Name(), errors.Join(err, f.Close())
}
