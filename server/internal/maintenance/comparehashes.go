package maintenance

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/server/internal/peer"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// A hash reads the whole checkpoint, so it has no deadline: a call ends with the response, or with the session of a
// member that is gone or silent. Only the time in which a member must begin is limited.
const (
	// hashStartWait is for how long a member that refuses is asked again. It may be starting, or lack the revision.
	hashStartWait  = 5 * time.Second
	hashStartRetry = 50 * time.Millisecond
)

// hashPoll is the result of asking all members for their hashes.
type hashPoll struct {
	revision  int64
	votes     map[uint64]string // this member's hash, and those that can be compared with it
	overtaken bool              // a compaction may be why a hash is missing
}

// compareHashesPeriodically calls CompareHashes at each HashInterval while this member leads, until ctx ends.
func (c *Checker) compareHashesPeriodically(ctx context.Context) {
	for c.cfg.HashInterval > 0 && backoff.Sleep(ctx, c.cfg.HashInterval) {
		if c.comparing() {
			c.CompareHashes(ctx)
		}
	}
}

// CompareHashes compares what the members' checkpoints hold, up to the leader's
// revision, as etcd's corrupt-check-time does.
func (c *Checker) CompareHashes(ctx context.Context) {
	reports := c.cfg.Alarms.reports.Load()
	others := c.others()
	members := len(others) + 1
	poll, err := c.pollHashes(ctx, others, members)
	switch {
	case ctx.Err() != nil, errors.Is(err, state.ErrCompacted): // the next comparison has another revision
	case err != nil:
		c.cfg.Logger.Warn("cannot compare hashes", "err", err)
	case c.cfg.Alarms.reports.Load() == reports: // the hashes must not clear an alarm that is newer than they are
		c.raiseOrClear(poll.votes, members, func(member uint64, _ string) state.Command {
			return state.Command{Kind: state.KindDivergence, Request: &state.Divergence{Member: member}}
		})
	}
}

// agrees reports whether a majority has this member's hash, and returns an error if any member differs.
func (c *Checker) agrees(ctx context.Context) (bool, error) {
	others := c.others()
	majority := (len(others)+1)/2 + 1
	for range hashTriesMax {
		poll, err := c.pollHashes(ctx, others, majority)
		if errors.Is(err, state.ErrCompacted) {
			continue
		}
		if err != nil {
			break // the member stops, or its checkpoint fails: others report that
		}
		for member, vote := range poll.votes {
			if vote != poll.votes[c.cfg.MemberID] {
				return false, fmt.Errorf("its hash at revision %d differs from that of member %s", poll.revision, hex(member))
			}
		}
		if agreed := len(poll.votes) >= majority; agreed || !poll.overtaken {
			return agreed, nil
		}
	}
	return false, nil
}

// pollHashes has all members hash up to this member's revision. They begin together, because hashes with a compaction
// between them cannot be compared. After hashStartWait it waits only until it has enough responses, its own included.
func (c *Checker) pollHashes(ctx context.Context, others []uint64, enough int) (hashPoll, error) {
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	starting, cancelStarting := context.WithTimeout(ctx, hashStartWait)
	defer cancelStarting()

	compacted := c.cfg.Store.CompactRevision()
	revision := c.cfg.Store.Revision()
	responses := make(chan hashResponse, len(others))
	for _, id := range others {
		asking.Go(func() { responses <- hashResponse{id, c.askHash(ctx, starting, id, revision)} })
	}
	own, err := c.cfg.Checkpointer.hashKV(ctx, revision)
	if err != nil {
		return hashPoll{}, err
	}
	votes := collectHashes(responses, len(others), enough-1, starting.Done())
	votes[c.cfg.MemberID] = string(encodeHash(own))
	responded := len(votes)
	maps.DeleteFunc(votes, func(_ uint64, vote string) bool { return !strings.HasPrefix(vote, string(encodeCompact(own))) })
	overtaken := len(votes) < responded || c.cfg.Store.CompactRevision() != compacted
	return hashPoll{revision: revision, votes: votes, overtaken: overtaken}, nil
}

// hashResponse has a member's encoded hash, or "" if it gave none.
type hashResponse struct {
	member uint64
	hash   string
}

// collectHashes receives one response for each member that was asked, or fewer if it has enough hashes and late is closed.
func collectHashes(responses <-chan hashResponse, asked, enough int, late <-chan struct{}) map[uint64]string {
	hashes := make(map[uint64]string)
	for range asked {
		var giveUp <-chan struct{}
		if len(hashes) >= enough && len(responses) == 0 {
			giveUp = late
		}
		select {
		case <-giveUp:
			return hashes
		case r := <-responses:
			if r.hash != "" {
				hashes[r.member] = r.hash
			}
		}
	}
	return hashes
}

// askHash returns a member's encoded hash, or "". It repeats a call that fails until starting ends, or the revision
// is compacted.
func (c *Checker) askHash(ctx, starting context.Context, member uint64, revision int64) string {
	for {
		hash, err := c.cfg.Call(ctx, member, peer.CallHashKV, protowire.AppendVarint(nil, uint64(revision)))
		if err == nil {
			return string(hash)
		}
		if !backoff.Sleep(starting, hashStartRetry) || c.cfg.Store.CompactRevision() > revision {
			c.cfg.Logger.Debug("a member did not answer a comparison", "member", hex(member), "err", err)
			return ""
		}
	}
}
