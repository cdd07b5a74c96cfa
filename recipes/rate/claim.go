package rate

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"time"
)

// claimsMax limits the claims that one swap fulfills, and so the size of its transaction.
const claimsMax = 16

// claim asks the next writer of a bucket to take permits for a client that keeps losing its swaps. Its times are those
// of [clock].
type claim struct {
	// Permits are granted if the bucket has them all.
	Permits float64 `json:"tokens"`
	// Otherwise Least permits are granted, if the bucket has them or they are due by DueBy.
	Least   float64 `json:"least"`
	DueBy   int64   `json:"due_by"`
	At      int64   `json:"at"`
	Expires int64   `json:"expires"`
	TTL     uint32  `json:"ttl"` // see record
	// Allow marks a claim for calls of Allow. It reserves nothing, so that waiters keep their precedence. Instead it
	// precedes the calls of Allow of a writer that has got a permit since Served.
	Allow  bool  `json:"allow,omitempty"`
	Served int64 `json:"served,omitempty"`

	id    string    // the end of its key
	until time.Time // Expires in local time, if the claim is the client's own
}

// ownClaim is what a client knows of its own claim.
type ownClaim struct {
	id    string    // set while the claim or its grant may be stored
	until time.Time // when the claim that is known to be stored expires
}

func (o *ownClaim) ensureID() string {
	if o.id == "" {
		o.id = fmt.Sprintf("%016x", rand.Uint64())
	}
	return o.id
}

// grant fulfills a claim. Tokens and At are what the bucket had left after the permits were taken.
type grant struct {
	Tokens  float64 `json:"tokens"`
	At      int64   `json:"at"`
	Permits float64 `json:"permits"`
}

// change is what a swap writes if it wins.
type change struct {
	left    record
	own     grant            // the permits for the client's own calls, which may be none
	grants  map[string]grant // by the ID of the claim
	expired []string         // the IDs of claims
}

// parseClaim takes a damaged claim for an expired one.
func parseClaim(id string, value []byte) claim {
	c := claim{id: id}
	err := json.Unmarshal(value, &c)
	if err != nil || !isValidTime(c.At) || c.Least <= 0 || c.Least > c.Permits {
		return claim{id: id}
	}
	return c
}

func parseGrant(value []byte) (g grant, valid bool) {
	err := json.Unmarshal(value, &g)
	return g, err == nil && isValidTime(g.At) && g.Permits > 0
}

// precedes reports whether a claim comes before the calls of Allow of a client that last got a permit at served.
func (c claim) precedes(served int64) bool { return c.Allow && c.Served < served }

// take takes permits from the record, and returns what the taker needs to know when they are due.
func (ch *change) take(permits float64) grant {
	ch.left.Tokens -= permits
	return grant{Tokens: ch.left.Tokens, At: ch.left.At, Permits: permits}
}

// fulfill takes the permits that a claim can have, or notes that it has expired.
func (ch *change) fulfill(c claim, s settings) {
	if c.Expires < ch.left.At {
		ch.expired = append(ch.expired, c.id)
		return
	}
	permits := s.permitsFor(c, ch.left)
	if permits == 0 {
		return
	}
	if ch.grants == nil {
		ch.grants = make(map[string]grant)
	}
	ch.grants[c.id] = ch.take(permits)
	ch.left.TTL = max(ch.left.TTL, c.TTL)
}

// permitsFor returns how many permits a claim can have of a record.
func (s settings) permitsFor(c claim, r record) float64 {
	if s.timeFor(c.Permits-r.Tokens) == 0 {
		return c.Permits
	}
	delay := s.timeFor(c.Least - r.Tokens)
	canReserve := c.Least <= s.burst && r.At+delay.Microseconds() <= c.DueBy
	if delay == 0 || canReserve {
		return c.Least
	}
	return 0
}
