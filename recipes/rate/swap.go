package rate

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"math"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/leasepool"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// outcome is how a swap without an error has ended.
type outcome int

const (
	repeat  outcome = iota // nothing is stored, but the bucket has not changed either
	lost                   // the copy was outdated, and is updated
	granted                // lost, but another client has fulfilled the claim
	won
)

// swap is a compare-and-swap of a bucket. The client with the shortest round trip wins every race between swaps. So a
// client that keeps losing stores a claim with a lost swap, and the winner takes that client's permits with its own.
// No client waits for another.
//
//	           winner                                  loser
//	writes     the bucket, a grant for each claim      its claim, if any, unless it has a grant
//	deletes    those claims, its own claim and grant   its grant
//	reads      the claims, if it knows of any          the claims, the bucket, its grant
//
// A swap also fails if a claim is newer than the copy, so a winner overlooks none. A client with a claim of its own omits
// that condition, or a crowd of such clients would keep stopping each other.
//
// Invariants:
//
//  1. A grant is stored with the record that lacks its permits, and is deleted by the request that reads it. So the bound
//     holds whatever happens to a claim, and beside clients that ignore claims.
//  2. A client fulfills a claim only with a change of the bucket. So comparing the bucket keeps two clients from fulfilling it.
type swap struct {
	change change
	claim  *claim // nil unless the client needs one
}

// swap sends a swap that compares the copy. The grant is valid if the outcome is granted.
func (k *cachedKey) swap(ctx context.Context, s swap) (outcome, grant, error) {
	ctx, cancel := retry.Bounded(ctx, k.client)
	defer cancel()
	r := s.change.left
	r.ID = k.nextID
	if len(s.change.grants) > 0 {
		r.ID = rand.Uint32() // so that observe never takes back the permits
	}
	value, err := json.Marshal(r)
	if err != nil {
		return repeat, grant{}, err
	}
	ttl := time.Duration(r.TTL) * time.Second
	leases := leasepool.New(k.client)
	lease, err := leases.Get(ctx, ttl)
	if err != nil {
		return repeat, grant{}, err
	}
	sent := time.Now()
	res, err := k.commit(ctx, s, value, lease)
	if errors.Is(err, client.ErrLeaseNotFound) {
		_, err = leases.Replace(ctx, ttl, lease)
		return repeat, grant{}, err
	}
	if err != nil {
		return repeat, grant{}, k.omitClaimsAfter(err, s)
	}
	result, g, err := k.observeSwap(s, res, value, r)
	if result == lost {
		k.losses.add(time.Since(sent))
	}
	return result, g, err
}

// commit sends the transaction of a swap, again after a lost response.
func (k *cachedKey) commit(ctx context.Context, s swap, value []byte, lease client.LeaseID) (res *client.TxnResult, _ error) {
	ifWon, err := k.winnerOps(s.change, lease)
	if err != nil {
		return nil, err
	}
	ifWon = append(ifWon, client.OpPut(k.key, value, client.WithLease(lease)))
	ifLost := []client.Op{client.OpGet(k.key)}
	if s.claim != nil {
		op, err := k.claimOp(*s.claim, lease)
		if err != nil {
			return nil, err
		}
		ifLost = append(ifLost, op)
	} else if k.own.id != "" {
		ifLost = append(ifLost, k.fetchOr(k.own.id))
	}
	if !k.bucketOnly {
		oldest := client.OpGet(k.claimKey(""), client.Prefix(), client.Ascending(client.ByCreateRevision), client.Limit(claimsMax))
		ifLost = append(ifLost, oldest)
		if k.knowsOfClaims() {
			ifWon = append(ifWon, oldest)
		}
	}
	err = retry.Do(ctx, func() (err error) {
		res, err = k.client.Txn().If(k.conditions()...).Then(ifWon...).Else(ifLost...).Commit(ctx)
		return err
	})
	return res, err
}

func (k *cachedKey) knowsOfClaims() bool { return len(k.claims) > 0 || k.own.id != "" }

func (k *cachedKey) conditions() []client.Compare {
	unchanged := client.Missing(k.key)
	if k.value != nil {
		unchanged = client.Value(k.key).Equal(k.value)
	}
	if k.bucketOnly {
		return []client.Compare{unchanged}
	}
	// Every swap that reads claims also compares them, if only with a limit that always holds. etcd before 3.7 checks the
	// permission for a read only on the member that serves the client, so the other members would apply a swap that it denies.
	limit := k.claimsRead + 1
	if k.own.id != "" {
		limit = math.MaxInt64
	}
	return []client.Compare{unchanged, client.CreateRevision(k.claimKey(""), client.Prefix()).Less(limit)}
}

// winnerOps returns what a winner does to claims and grants.
func (k *cachedKey) winnerOps(ch change, lease client.LeaseID) (ops []client.Op, _ error) {
	for id, g := range ch.grants {
		value, err := json.Marshal(g)
		if err != nil {
			return nil, err
		}
		ops = append(ops, client.OpDelete(k.claimKey(id)), client.OpPut(k.grantKey(id), value, client.WithLease(lease)))
	}
	for _, id := range ch.expired {
		ops = append(ops, client.OpDelete(k.claimKey(id)))
	}
	if k.own.id != "" {
		ops = append(ops, k.withdrawalOps()...)
	}
	return ops, nil
}

// withdrawalOps returns the operations that delete the client's claim and its grant.
func (k *cachedKey) withdrawalOps() []client.Op {
	return []client.Op{client.OpDelete(k.claimKey(k.own.id)), client.OpDelete(k.grantKey(k.own.id))}
}

// abandonClaim forgets the client's claim, and returns the operations that withdraw it, if it has one.
func (k *cachedKey) abandonClaim() []client.Op {
	if k.own.id == "" {
		return nil
	}
	ops := k.withdrawalOps()
	k.own = ownClaim{}
	return ops
}

// claimOp returns the operation that fetches the client's grant, or else stores its claim.
func (k *cachedKey) claimOp(c claim, lease client.LeaseID) (client.Op, error) {
	value, err := json.Marshal(c)
	if err != nil {
		return client.Op{}, err
	}
	return k.fetchOr(c.id, client.OpPut(k.claimKey(c.id), value, client.WithLease(lease))), nil
}

// fetchOr returns the operation that reads and deletes a grant, or else executes others.
func (k *cachedKey) fetchOr(id string, others ...client.Op) client.Op {
	fetch := client.OpDelete(k.grantKey(id), client.PrevKV())
	return client.OpTxn([]client.Compare{client.Exists(k.grantKey(id))}, []client.Op{fetch}, others)
}

// omitClaimsAfter returns nil if a swap's error may concern only claims and grants. The next swap then writes none.
func (k *cachedKey) omitClaimsAfter(err error, s swap) error {
	denied := errors.Is(err, client.ErrPermissionDenied)
	addsKeys := s.claim != nil || len(s.change.grants) > 0
	switch {
	case denied && k.bucketOnly:
		k.bucketOnly = false // the role lacks the bucket too, and may get all keys when it is repaired
		return err
	case denied:
		k.bucketOnly = true
	case !errors.Is(err, client.ErrNoSpace) || !addsKeys:
		return err
	}
	k.claims = nil
	k.own = ownClaim{}
	k.losses.reset()
	return nil
}

// observeSwap updates the copy from the result of a swap that was to write r as value.
func (k *cachedKey) observeSwap(s swap, res *client.TxnResult, value []byte, r record) (outcome, grant, error) {
	compared := k.value
	hasReadClaims := !k.bucketOnly && (!res.Succeeded || k.knowsOfClaims())
	isWon := res.Succeeded || hasValue(res.Results[0].Get.KVs, value) // the latter after a lost response
	if isWon {
		k.set(value, r)
	} else if err := k.observe(res.Results[0].Get.KVs); err != nil {
		return lost, grant{}, err
	}
	if hasReadClaims {
		k.claimsRead = res.Revision
		k.observeClaims(res.Results[len(res.Results)-1].Get.KVs)
	}
	if isWon {
		k.own = ownClaim{}
		k.losses.reset()
		return won, grant{}, nil
	}
	if g, valid := parseGrant(fetchedGrant(res)); valid {
		k.own = ownClaim{}
		return granted, g, nil
	}
	if s.claim != nil {
		k.own.until = s.claim.until
	}
	if bytes.Equal(k.value, compared) {
		return repeat, grant{}, nil
	}
	return lost, grant{}, nil
}

func hasValue(found []client.KV, value []byte) bool {
	return len(found) > 0 && bytes.Equal(found[0].Value, value)
}

// fetchedGrant returns the value that fetchOr has read, or nil.
func fetchedGrant(res *client.TxnResult) []byte {
	for _, op := range res.Results {
		if op.Txn != nil && op.Txn.Succeeded {
			return op.Txn.Results[0].Delete.Prev[0].Value
		}
	}
	return nil
}

// observeClaims keeps the claims of other clients.
func (k *cachedKey) observeClaims(found []client.KV) {
	k.claims = nil
	for _, kv := range found {
		c := parseClaim(strings.TrimPrefix(kv.Key, k.claimKey("")), kv.Value)
		if k.own.id == "" || c.id != k.own.id {
			k.claims = append(k.claims, c)
		}
	}
}

func (k *cachedKey) claimKey(id string) string { return k.key + layout.RateClaimInfix + id }

func (k *cachedKey) grantKey(id string) string { return k.key + layout.RateGrantInfix + id }
