package leasedkey

import (
	"context"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/paging"
	"github.com/latchkey-go/latchkey/internal/layout"
)

// Kind is what a key below a name is to the recipe of that name.
type Kind uint8

// The kinds of keys.
const (
	Contender Kind = iota // a holder or waiter of a lock, or a candidate of an election
	Nested                // a key of another name below this one
	Foreign               // a key of another recipe, or of none, under this very name
	Data                  // a key that is named like a contender's, but lacks the lease in its name
)

// Classify judges a key by what follows "<name>/", and names the recipe of a
// foreign one. A contender's key ends there with its lease in hexadecimal; only such
// keys take part, so that locks on "a" and "a/b" have nothing to do with each
// other. "b.limit" and the like stand beside the queue of "a/b"; those of a
// semaphore on "a" itself have a number behind the lease.
func Classify(rest string) (k Kind, recipe string) {
	if first, _, below := strings.Cut(rest, "/"); below {
		if recipe := layout.ReservedBy(first); recipe != "" {
			return Foreign, recipe
		}
		return Nested, ""
	}
	switch _, numbered, ok := layout.ParseID(rest); {
	case numbered:
		return Foreign, layout.Semaphore
	case ok:
		return Contender, ""
	case strings.Contains(rest, "."):
		return Nested, ""
	}
	return Foreign, layout.Unknown
}

// Judge is [Classify] for a key below prefix, which is "<name>/". It looks at the lease
// too, and so tells [Data] from contenders: a counter "seats/4711" does not hold the lock "seats".
func Judge(prefix string, kv client.KV) (k Kind, recipe string) {
	rest := strings.TrimPrefix(kv.Key, prefix)
	k, recipe = Classify(rest)
	if k == Contender || recipe == layout.Semaphore {
		if lease, _, _ := layout.ParseID(rest); kv.Lease == 0 || lease != int64(kv.Lease) {
			return Data, layout.Unknown
		}
	}
	return k, recipe
}

// JudgeKeysOnly is [Judge] for a key that was read at rev with client.KeysOnly.
// If the result depends on a lease that the read may have omitted, the key is read again.
func JudgeKeysOnly(ctx context.Context, c *client.Client, prefix string, kv client.KV, rev client.Revision) (k Kind, recipe string, err error) {
	k, recipe = Classify(strings.TrimPrefix(kv.Key, prefix))
	if k == Contender || recipe == layout.Semaphore {
		kv, err = paging.ResolveLease(ctx, c, kv, rev)
		if err != nil {
			return 0, "", err
		}
	}
	k, recipe = Judge(prefix, kv)
	return k, recipe, nil
}
