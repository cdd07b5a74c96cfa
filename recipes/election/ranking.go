package election

import (
	"bytes"
	"context"
	"fmt"
	"strconv"

	"github.com/latchkey-go/latchkey/client"
)

// A candidate whose turn has come must know whether another has a higher priority. Records are spelled so that the server
// can sort them by priority, and so it reads only the first few.
//
// Invariants, in the descending order of the values:
//
//  1. A record in another spelling, such as that of 0.8.0, comes before all ranked records: it has no space after its brace.
//  2. Ranked records come by priority, the highest first. Those with a negative one come last, in any order.
//
// So no record after a ranked one of priority p has a priority above max(p, -1).

const (
	// rankWidth is one more than the digits of the highest priority, so a ranked record has at least one space.
	rankWidth = 20
	// recordsFirst records are read with each look at the queue. If they leave a doubt, recordsFactor times as many are.
	recordsFirst  = 4
	recordsFactor = 8
)

// rankPrefix returns how the ranked records of a priority begin. A space sorts before the quote, and a longer number gets
// fewer spaces.
func rankPrefix(priority int) []byte {
	spaces := rankWidth
	if priority >= 0 {
		spaces -= len(strconv.Itoa(priority))
	}
	return fmt.Appendf(nil, `{%*s"priority":%d`, spaces, "", priority)
}

// ranked returns the record's value.
func (r record) ranked() []byte {
	value := rankPrefix(r.Priority)
	r.Priority = 0
	if r == (record{}) {
		return append(value, '}')
	}
	otherFields := encode(r)[1:]
	return append(append(value, ','), otherFields...)
}

// allHavePriority returns conditions that hold only if all records below the prefix are ranked and have the priority.
func allHavePriority(prefix string, priority int) []client.Compare {
	values := client.Value(prefix, client.Prefix())
	end := byte(0xff)
	if priority < 0 { // the spaces do not tell -1 from -10, so another field must follow
		end = ',' + 1
	}
	return []client.Compare{values.Greater(rankPrefix(priority)), values.Less(append(rankPrefix(priority), end))}
}

// byRank selects the first records in the order of the invariants.
func byRank(limit int64) []client.GetOption {
	return []client.GetOption{client.Prefix(), client.Descending(client.ByValue), client.Limit(limit)}
}

// hasAllAbove reports whether a page of byRank has all records with a higher priority.
func hasAllAbove(page *client.GetResult, priority int) bool {
	if !page.More {
		return true
	}
	last := page.KVs[len(page.KVs)-1].Value
	lowest := decodeRecord(last).Priority
	return bytes.HasPrefix(last, rankPrefix(lowest)) && max(lowest, -1) <= priority
}

// readHigher returns all records with a higher priority than ours, and possibly others. It begins with a page of byRank,
// and reads larger ones at the revision. It stops with the error of check, which gets each page.
func (r *candidateRule) readHigher(
	ctx context.Context, page *client.GetResult, rev client.Revision, check func([]client.KV) error,
) ([]client.KV, error) {
	for {
		err := check(page.KVs)
		if err != nil || hasAllAbove(page, r.record.Priority) {
			return page.KVs, err
		}
		opts := append(byRank(int64(len(page.KVs))*recordsFactor), client.AtRevision(rev))
		page, err = r.claim.Get(ctx, r.keys.records(), opts...)
		if err != nil {
			return nil, err
		}
	}
}
