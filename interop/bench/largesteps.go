package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-go/latchkey/interop/harness"
)

const (
	// largeValueBytes leaves room for the key within 16 KiB, so that heap and file are about as large as -size says.
	// With a full 16 KiB, rounding adds an eighth to Latchkey's heap and half to its file.
	largeValueBytes = 16_000
	// smallValueBytes keeps the values of one request within the 128 operations of a transaction.
	smallValueBytes = 128
	largePrefix     = "bench/large/"
	// largeFillers put at most largeValueBytes at a time. Larger requests would inflate etcd's memory, since it keeps a
	// fixed number of log entries.
	largeFillers = 64
	deletedShare = 10   // the compaction removes one key in so many
	deleteBatch  = 1000 // keys in one request
	hashTries    = 3
)

var largeValue = strings.Repeat("v", largeValueBytes)

func largeKey(i int) string { return fmt.Sprintf("%s%09d", largePrefix, i) }

// largeStep is one task of an operator.
type largeStep struct {
	name      string
	run       func(*largeStore, context.Context) error
	essential bool // the later steps need its success
	outage    bool // it kills the only member
}

// largeSteps returns the steps for a cluster. A single member is not replaced: that takes memory for a second one.
func largeSteps(members int) []largeStep {
	steps := []largeStep{
		{name: "fill", run: (*largeStore).fill, essential: true},
		{name: "restart", run: (*largeStore).restart, essential: true, outage: members == 1},
		{name: "backup", run: (*largeStore).backUp},
		{name: "hash", run: (*largeStore).checkHashes},
		{name: "compact", run: (*largeStore).compact},
	}
	if members == 1 {
		return steps
	}
	return append(steps,
		largeStep{name: "refill", run: (*largeStore).refill, essential: true},
		largeStep{name: "replace", run: (*largeStore).replace},
	)
}

// largeStore does the steps, on connections of its own.
type largeStore struct {
	cluster *harness.Cluster
	keys    int
	value   string
	route   func(endpoints ...string) // sets the members that the application uses
}

// onMember calls work with a client of one member.
func (s *largeStore) onMember(m *harness.Member, work func(*clientv3.Client) error) error {
	client, err := s.cluster.Client(m.ClientURL)
	if err != nil {
		return err
	}
	return errors.Join(work(client), client.Close())
}

func (s *largeStore) onLeader(ctx context.Context, work func(*clientv3.Client) error) error {
	leader, err := s.cluster.Leader(ctx)
	if err != nil {
		return err
	}
	return s.onMember(s.cluster.Members[leader], work)
}

// onAll calls work for all members at once.
func (s *largeStore) onAll(ctx context.Context, work func(ctx context.Context, i int, client *clientv3.Client) error) error {
	members := s.cluster.Members
	return inParallel(ctx, len(members), len(members), func(ctx context.Context, _, i int) error {
		return s.onMember(members[i], func(client *clientv3.Client) error { return work(ctx, i, client) })
	})
}

// follower returns a follower, or the only member.
func (s *largeStore) follower(ctx context.Context) (*harness.Member, error) {
	leader, err := s.cluster.Leader(ctx)
	if err != nil {
		return nil, err
	}
	return s.cluster.Members[(leader+1)%len(s.cluster.Members)], nil
}

func (s *largeStore) fill(ctx context.Context) error { return s.putKeys(ctx, s.keys) }

// refill restores what compact has deleted, so that the new member receives the full size.
func (s *largeStore) refill(ctx context.Context) error { return s.putKeys(ctx, s.keys/deletedShare) }

// putKeys writes the first n keys, and waits until every member has them.
func (s *largeStore) putKeys(ctx context.Context, n int) error {
	batch := largeValueBytes / len(s.value)
	err := s.onLeader(ctx, func(client *clientv3.Client) error {
		return inParallel(ctx, largeFillers, (n+batch-1)/batch, func(ctx context.Context, _, i int) error {
			request := s.putRequest(i*batch, min((i+1)*batch, n))
			ctx, cancel := context.WithTimeout(ctx, trialTimeout)
			defer cancel()
			return retry(ctx, func() error {
				_, err := client.Do(ctx, request)
				return err
			})
		})
	})
	if err != nil {
		return err
	}
	return s.awaitKeys(ctx)
}

// putRequest writes the keys from first to before end: one in a put, several in a transaction.
func (s *largeStore) putRequest(first, end int) clientv3.Op {
	var puts []clientv3.Op
	for i := first; i < end; i++ {
		puts = append(puts, clientv3.OpPut(largeKey(i), s.value))
	}
	if len(puts) == 1 {
		return puts[0]
	}
	return clientv3.OpTxn(nil, puts, nil)
}

// awaitKeys waits until every member serves a linearizable read, and checks that it has all keys.
func (s *largeStore) awaitKeys(ctx context.Context) error {
	return s.onAll(ctx, func(ctx context.Context, i int, client *clientv3.Client) error {
		var all *clientv3.GetResponse
		err := retry(ctx, func() (err error) {
			all, err = client.Get(ctx, largePrefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
			return err
		})
		if err == nil && all.Count != int64(s.keys) {
			return fmt.Errorf("%s has %d keys of %d", s.cluster.Members[i].Name, all.Count, s.keys)
		}
		return err
	})
}

// restart kills a follower and starts it again. The application keeps it among its endpoints.
func (s *largeStore) restart(ctx context.Context) error {
	m, err := s.follower(ctx)
	if err != nil {
		return err
	}
	if err := m.Kill(); err != nil {
		return err
	}
	if err := m.Start(ctx); err != nil {
		return err
	}
	return s.awaitKeys(ctx)
}

// backUp reads a snapshot from the leader and discards it: a backup belongs on another disk than the members'.
func (s *largeStore) backUp(ctx context.Context) error {
	return s.onLeader(ctx, func(client *clientv3.Client) error {
		resp, err := client.SnapshotWithVersion(ctx)
		if err != nil {
			return err
		}
		defer resp.Snapshot.Close()
		n, err := io.Copy(io.Discard, resp.Snapshot)
		if err == nil && n < int64(s.keys)*int64(len(s.value)) {
			return fmt.Errorf("the backup has only %d bytes for %d keys", n, s.keys)
		}
		return err
	})
}

// errNotComparable says that an automatic compaction came between two members' hashes.
var errNotComparable = errors.New("the hashes have different compact revisions")

// checkHashes has all members hash the same revision, and compares the results.
func (s *largeStore) checkHashes(ctx context.Context) error {
	return s.onLeader(ctx, func(client *clientv3.Client) error {
		for range hashTries {
			revision, err := currentRevision(ctx, client)
			if err != nil {
				return err
			}
			if err := s.checkHashesAt(ctx, revision); !errors.Is(err, errNotComparable) {
				return err
			}
		}
		return errNotComparable
	})
}

func (s *largeStore) checkHashesAt(ctx context.Context, revision int64) error {
	hashes := make([]*clientv3.HashKVResponse, len(s.cluster.Members))
	err := s.onAll(ctx, func(ctx context.Context, i int, client *clientv3.Client) error {
		_, err := currentRevision(ctx, client) // waits until the member has applied the revision
		if err != nil {
			return err
		}
		hashes[i], err = client.HashKV(ctx, s.cluster.Members[i].ClientURL, revision)
		return err
	})
	if err != nil {
		return err
	}
	return compareHashes(hashes)
}

func compareHashes(hashes []*clientv3.HashKVResponse) error {
	for _, h := range hashes[1:] {
		if h.CompactRevision != hashes[0].CompactRevision {
			return errNotComparable
		}
		if h.Hash != hashes[0].Hash {
			return fmt.Errorf("the members' hashes differ: %d and %d", hashes[0].Hash, h.Hash)
		}
	}
	return nil
}

func currentRevision(ctx context.Context, client *clientv3.Client) (int64, error) {
	resp, err := client.Get(ctx, largePrefix)
	if err != nil {
		return 0, err
	}
	return resp.Header.Revision, nil
}

// compact deletes a share of the keys, and waits until the leader has removed them from its file. The deletion is part
// of the step because Latchkey starts to compact that much history by itself.
func (s *largeStore) compact(ctx context.Context) error {
	return s.onLeader(ctx, func(client *clientv3.Client) error {
		after, err := deleteFirst(ctx, client, s.keys/deletedShare)
		if err != nil {
			return err
		}
		_, err = client.Compact(ctx, after, clientv3.WithCompactPhysical())
		return err
	})
}

// deleteFirst deletes the first n keys, and returns a revision after the last deletion.
func deleteFirst(ctx context.Context, client *clientv3.Client, n int) (after int64, err error) {
	for first := 0; first < n; first += deleteBatch {
		end := largeKey(min(first+deleteBatch, n))
		if _, err := client.Delete(ctx, largeKey(first), clientv3.WithRange(end)); err != nil {
			return 0, err
		}
	}
	last, err := client.Put(ctx, writeKey(), payload)
	if err != nil {
		return 0, err
	}
	return last.Header.Revision, nil
}

// replace kills a follower, and puts a member with an empty directory in its place.
func (s *largeStore) replace(ctx context.Context) error {
	m, err := s.follower(ctx)
	if err != nil {
		return err
	}
	// A learner refuses writes.
	s.route(slices.DeleteFunc(s.cluster.Endpoints(), func(url string) bool { return url == m.ClientURL })...)
	if err := s.onLeader(ctx, func(client *clientv3.Client) error { return replaceMember(ctx, client, m) }); err != nil {
		return err
	}
	if err := s.awaitKeys(ctx); err != nil {
		return err
	}
	s.route(s.cluster.Endpoints()...)
	return nil
}

// replaceMember repeats each change of the membership, since a server refuses one until the members are ready for it.
func replaceMember(ctx context.Context, client *clientv3.Client, m *harness.Member) error {
	old, err := client.Status(ctx, m.ClientURL)
	if err != nil {
		return err
	}
	if err := errors.Join(m.Kill(), os.RemoveAll(m.DataDir)); err != nil {
		return err
	}
	err = retry(ctx, func() error {
		_, err := client.MemberRemove(ctx, old.Header.MemberId)
		return err
	})
	if err != nil {
		return fmt.Errorf("remove %s: %w", m.Name, err)
	}
	var added *clientv3.MemberAddResponse
	err = retry(ctx, func() (err error) {
		added, err = client.MemberAddAsLearner(ctx, []string{m.PeerURL})
		return err
	})
	if err != nil {
		return fmt.Errorf("add %s: %w", m.Name, err)
	}
	m.AddFlags("--initial-cluster-state=existing")
	if err := m.Start(ctx); err != nil {
		return err
	}
	err = retry(ctx, func() error {
		_, err := client.MemberPromote(ctx, added.Member.ID)
		return err
	})
	if err != nil {
		return fmt.Errorf("promote %s: %w", m.Name, err)
	}
	return nil
}
