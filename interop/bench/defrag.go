package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-go/latchkey/interop/harness"
)

const (
	defragDeletedBytes = 1024 * mib
	// defragWritePause is between two puts of the writer beside a defragmentation.
	defragWritePause = 2 * time.Millisecond
)

// measureDefrag fills a store with values of one size, deletes all but liveBytes of them, and defragments the leader.
func measureDefrag(valueBytes, liveBytes int) func(context.Context, *scaleRun) error {
	return func(ctx context.Context, s *scaleRun) error {
		deleted := s.number(defragDeletedBytes / valueBytes)
		live := s.number(liveBytes / valueBytes)
		store := &largeStore{cluster: s.cluster, keys: deleted + live, value: strings.Repeat("v", valueBytes)}
		if err := store.fill(ctx); err != nil {
			return fmt.Errorf("fill: %w", err)
		}
		leader, err := s.cluster.Leader(ctx)
		if err != nil {
			return err
		}
		member := s.cluster.Members[leader]
		s.note("live keys and values", "MB", float64(live*(len(largeKey(0))+valueBytes))/mib)
		return store.onMember(member, func(client *clientv3.Client) error {
			if err := deleteAndCompact(ctx, client, deleted); err != nil {
				return fmt.Errorf("compact: %w", err)
			}
			return s.defragment(ctx, client, member)
		})
	}
}

// deleteAndCompact deletes the first n keys of a largeStore and compacts them. It does not wait for their removal.
func deleteAndCompact(ctx context.Context, client *clientv3.Client, n int) error {
	after, err := deleteFirst(ctx, client, n)
	if err != nil {
		return err
	}
	_, err = client.Compact(ctx, after)
	if errors.Is(err, rpctypes.ErrCompacted) { // Latchkey has done it by itself
		return nil
	}
	return err
}

// defragment notes the time of a defragmentation beside a writer, and the member's files before and after it.
func (s *scaleRun) defragment(ctx context.Context, client *clientv3.Client, m *harness.Member) error {
	if err := s.noteFiles(m, "before"); err != nil {
		return err
	}
	var longest time.Duration
	var writeErr error
	var writer sync.WaitGroup
	done := make(chan struct{})
	writer.Go(func() { longest, writeErr = longestPut(ctx, client, done) })
	began := time.Now()
	_, err := client.Defragment(ctx, m.ClientURL)
	took := time.Since(began)
	close(done)
	writer.Wait()
	if err := errors.Join(err, writeErr); err != nil {
		return err
	}
	s.note("defrag", "s", took.Seconds())
	s.note("longest wait of a write", "ms", float64(longest)/float64(time.Millisecond))
	return s.noteFiles(m, "after")
}

// longestPut writes until done is closed, and returns the longest time until a put succeeded.
func longestPut(ctx context.Context, client *clientv3.Client, done <-chan struct{}) (longest time.Duration, err error) {
	value := largeValue[:1<<10] // from this size on, a Latchkey member makes writes wait if its checkpoints fall behind
	for {
		began := time.Now()
		err = retry(ctx, func() error {
			_, err := client.Put(ctx, writeKey(), value)
			return err
		})
		if err != nil {
			return 0, err
		}
		longest = max(longest, time.Since(began))
		select {
		case <-done:
			return longest, nil
		case <-time.After(defragWritePause):
		}
	}
}

// noteFiles notes the sizes of a member's data file and WAL.
func (s *scaleRun) noteFiles(m *harness.Member, when string) error {
	for _, part := range []struct{ name, path string }{{"data file", "snap/db"}, {"WAL", "wal"}} {
		size, err := treeBytes(filepath.Join(m.DataDir, "member", part.path))
		if err != nil {
			return err
		}
		s.note(part.name+" "+when, "MB", float64(size)/mib)
	}
	return nil
}

// treeBytes adds the sizes of the files at or below path. Files that are removed meanwhile do not count.
func treeBytes(path string) (total int64, err error) {
	err = filepath.WalkDir(path, func(_ string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		info, err := entry.Info()
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		total += info.Size()
		return nil
	})
	return total, err
}
