package rate

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/forever"
	"github.com/latchkey-go/latchkey/recipes/internal/leasepool"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// atMax limits a record's time, so that a clock that follows it cannot overflow.
const atMax = math.MaxInt64 / 2

// record is the value of a key, in format 1.
type record struct {
	Tokens float64 `json:"tokens"` // negative while permits are reserved
	At     int64   `json:"at"`     // see clock
	ID     uint32  `json:"id"`     // random, so that a client recognizes its write after a lost response
	// TTL is the longest time, in seconds, for which any writer has needed the key. Otherwise a caller with a small burst
	// would let the key expire, and so fill the bucket of a caller with a large one.
	TTL uint32 `json:"ttl"`
	// Allow marks a reservation that is for no waiter. See bucket.judgeAllows.
	Allow bool `json:"allow,omitempty"`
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
	turn   *turn // nil while the key has no calls, unless it is contended

	value  []byte // nil if the key is missing
	record record
	seen   time.Time // when the cluster last confirmed value
	nextID uint32    // of all writes that compare value; at most one of them is applied
}

func newCachedKey(c *client.Client, key string) cachedKey {
	return cachedKey{client: c, key: key, record: fullBucket, nextID: rand.Uint32()}
}

// beginUse precedes a series of calls.
func (k *cachedKey) beginUse() {
	if k.turn == nil {
		k.turn = newTurn(k.client, k.key)
	}
}

// endUse follows the last call. It releases the turn, and frees its memory, because a client caches many keys.
func (k *cachedKey) endUse() {
	k.turn.release()
	if k.turn.isBlank() {
		k.turn = nil
	}
}

// refresh reads the key.
func (k *cachedKey) refresh(ctx context.Context) error {
	res, err := k.client.Get(ctx, k.key)
	if err != nil {
		return err
	}
	return k.observe(res.KVs)
}

// swapResult is the result of a swap that has no error.
type swapResult int

const (
	lost    swapResult = iota // the copy was outdated, and is updated
	blocked                   // the copy is current, but another client has the turn
	won
)

// swap stores a record for at least ttl, if the copy is current.
func (k *cachedKey) swap(ctx context.Context, r record, ttl time.Duration, callers deadlines) (swapResult, error) {
	ctx, cancel := retry.Bounded(ctx, k.client)
	defer cancel()
	r.ID = k.nextID
	r.TTL = max(k.record.TTL, uint32(math.Ceil(forever.Cap(ttl).Seconds())))
	ttl = time.Duration(r.TTL) * time.Second
	value, err := json.Marshal(r)
	if err != nil {
		return lost, err
	}
	leases := leasepool.New(k.client)
	lease, err := leases.Get(ctx, ttl)
	if err != nil {
		return lost, err
	}
	res, err := k.turn.commit(ctx, k.putIfUnchanged(value, lease), callers)
	if errors.Is(err, client.ErrLeaseNotFound) {
		k.turn.release()
		_, err = leases.Replace(ctx, ttl, lease)
		return lost, err
	}
	if err != nil {
		return lost, err
	}
	if !res.Succeeded {
		found := res.Results[0].Get.KVs
		if len(found) == 0 || !bytes.Equal(found[0].Value, value) {
			return k.observeLoss(found)
		}
	}
	k.turn.won()
	k.set(value, r)
	return won, nil
}

// putIfUnchanged returns a request that writes the key, or else reads it.
func (k *cachedKey) putIfUnchanged(value []byte, lease client.LeaseID) swapRequest {
	unchanged := client.Missing(k.key)
	if k.value != nil {
		unchanged = client.Value(k.key).Equal(k.value)
	}
	return swapRequest{unchanged: unchanged, put: client.OpPut(k.key, value, client.WithLease(lease)), get: client.OpGet(k.key)}
}

// observeLoss updates the copy from what a failed swap has read.
func (k *cachedKey) observeLoss(found []client.KV) (swapResult, error) {
	compared := k.value
	if err := k.observe(found); err != nil {
		return lost, err
	}
	result := lost
	if bytes.Equal(k.value, compared) && !k.turn.held {
		result = blocked
	}
	k.turn.failed(result, k.record.At)
	return result, nil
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
	if err != nil || r.At <= 0 || r.At > atMax {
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
	}
	k.value = value
	k.record = r
	k.seen = time.Now()
}
