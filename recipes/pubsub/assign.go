package pubsub

import (
	"encoding/json"
	"fmt"
	"hash/fnv"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/latchkey-go/latchkey/client"
)

// roster is a group's members and the owners of its partitions.
type roster struct {
	members []string        // sorted
	busy    map[string]bool // by member
	hashed  bool            // a member knows only the assignment by hash
	owners  map[int]owner
	moved   client.Revision // of the last seek
}

// owner is a claim on a partition.
type owner struct {
	member string
	token  client.Revision // create revision of its key
}

// memberInfo is the value of a member's key. A member whose value is not JSON
// assigns partitions by hash.
type memberInfo struct {
	Process string `json:"process"`
	Busy    bool   `json:"busy,omitempty"`
}

func (i memberInfo) encode() []byte {
	b, _ := json.Marshal(i) // a string and a bool always encode
	return b
}

// process names this process for people.
func process() string {
	host, _ := os.Hostname() // may be empty
	return host + "/" + strconv.Itoa(os.Getpid())
}

// roster reads the keys of members, owners and the last seek.
func (g groupKeys) roster(kvs map[string]client.KV) roster {
	r := roster{busy: make(map[string]bool), owners: make(map[int]owner), moved: kvs[g.moved()].ModRevision}
	for _, key := range slices.Sorted(maps.Keys(kvs)) {
		kv := kvs[key]
		if id, ok := strings.CutPrefix(key, g.members()); ok {
			var info memberInfo
			if json.Unmarshal(kv.Value, &info) != nil {
				r.hashed = true
			}
			r.members, r.busy[id] = append(r.members, id), info.Busy
		}
		if p, ok := strings.CutPrefix(key, g.owners()); ok {
			if n, err := strconv.Atoi(p); err == nil {
				r.owners[n] = owner{member: string(kv.Value), token: kv.CreateRevision}
			}
		}
	}
	return r
}

// assign returns the member that should own each partition. Every member computes
// it from the same keys, and claims and releases that follow it do not change it.
//
// Members that are not busy get equal shares, give or take one, and keep what they
// own as far as their share allows. If all are busy, none gives anything up.
func (r roster) assign(partitions int) []string {
	out := make([]string, partitions)
	if r.hashed || len(r.members) == 0 {
		for p := range out {
			out[p] = byHash(r.members, fmt.Sprintf("%02d", p))
		}
		return out
	}
	able := slices.DeleteFunc(slices.Clone(r.members), func(id string) bool { return r.busy[id] })
	allBusy := len(able) == 0
	if allBusy {
		able = r.members
	}
	room := r.shares(able, partitions)
	for p := range out {
		id := r.owners[p].member
		if left, ok := room[id]; ok && (left > 0 || allBusy) {
			out[p] = id
			room[id]--
		}
	}
	for p := range out {
		if out[p] != "" {
			continue
		}
		for room[able[0]] <= 0 {
			able = able[1:]
		}
		out[p] = able[0]
		room[able[0]]--
	}
	return out
}

// shares returns how many partitions each of the members should own. The remainder
// goes first to those that own more than the even share.
func (r roster) shares(members []string, partitions int) map[string]int {
	owned := make(map[string]int)
	for _, o := range r.owners {
		owned[o.member]++
	}
	even, rest := partitions/len(members), partitions%len(members)
	shares := make(map[string]int, len(members))
	for _, id := range members {
		if shares[id] = even; rest > 0 && owned[id] > even {
			shares[id]++
			rest--
		}
	}
	for _, id := range members {
		if rest > 0 && shares[id] == even {
			shares[id]++
			rest--
		}
	}
	return shares
}

// byHash returns the member with the highest hash for an item. All versions must
// agree on it.
func byHash(members []string, item string) string {
	best, most := "", uint64(0)
	for _, id := range members {
		h := fnv.New64a()
		h.Write([]byte(item + " " + id))
		// FNV's high bits differ too little for texts that are nearly the same.
		n := h.Sum64() * 0x9e3779b97f4a7c15
		n ^= n >> 32
		if best == "" || n > most || n == most && id > best {
			best, most = id, n
		}
	}
	return best
}
