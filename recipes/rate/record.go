package rate

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

// atMax limits a record's time, so that a clock that follows it cannot overflow.
const atMax = math.MaxInt64 / 2

func isValidTime(at int64) bool { return at > 0 && at <= atMax }

// record is the value of a key, in format 1.
type record struct {
	Tokens float64 `json:"tokens"` // negative while permits are reserved
	At     int64   `json:"at"`     // see clock
	ID     uint32  `json:"id"`     // random, so that a client recognizes its write after a lost response
	// TTL is the longest time, in seconds, for which any writer has needed the key. Otherwise a caller with a small burst
	// would let the key expire, and so fill the bucket of a caller with a large one.
	TTL uint32 `json:"ttl"`
}

// fullBucket is what a missing key means, for any burst.
var fullBucket = record{Tokens: math.Inf(1)}

// cachedKey is a client's copy of a stored key. One goroutine at a time uses it.
//
// Invariant: record differs from value only by permits that this client has taken with that very value, and has granted
// to no caller. The next write compares the value, so it returns those permits only if no other client has written since.
type cachedKey struct {
	client *client.Client
	key    string

	value  []byte // nil if the key is missing
	record record
	seen   time.Time // when the cluster last confirmed value
	nextID uint32    // of all writes that compare value; at most one of them is applied

	claims     []claim         // of other clients, the oldest first; they were read with value
	claimsRead client.Revision // when that was, or 0
	own        ownClaim
	losses     losses
	bucketOnly bool // the client's role covers no claims and grants
}

func newCachedKey(c *client.Client, key string) cachedKey {
	return cachedKey{client: c, key: key, record: fullBucket, nextID: rand.Uint32()}
}

// latestTime returns the latest time that the copy has from any client's clock.
func (k *cachedKey) latestTime() int64 {
	latest := k.record.At
	for _, c := range k.claims {
		latest = max(latest, c.At)
	}
	return latest
}

// refresh reads the key.
func (k *cachedKey) refresh(ctx context.Context) error {
	res, err := k.client.Get(ctx, k.key)
	if err != nil {
		return err
	}
	return k.observe(res.KVs)
}

// refund returns permits of the last swap that no caller has got. No other request may have followed that swap.
func (k *cachedKey) refund(permits float64) { k.record.Tokens += permits }

// observe updates the copy from the result of a read.
func (k *cachedKey) observe(found []client.KV) error {
	if len(found) == 0 {
		k.set(nil, fullBucket)
		return nil
	}
	value := found[0].Value
	var r record
	err := json.Unmarshal(value, &r)
	if err != nil || !isValidTime(r.At) {
		return fmt.Errorf("key %q has a value that no limiter has written; delete the key or use another name", k.key)
	}
	abandoned := r.ID == k.nextID // a swap that had returned an error was applied
	if abandoned || bytes.Equal(value, k.value) {
		r = k.record
	}
	k.set(bytes.Clone(value), r)
	return nil
}

func (k *cachedKey) set(value []byte, r record) {
	if !bytes.Equal(value, k.value) {
		k.nextID = rand.Uint32()
		k.claims = nil
		k.claimsRead = 0
	}
	k.value = value
	k.record = r
	k.seen = time.Now()
}
