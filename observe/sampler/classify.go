package sampler

import (
	"encoding/json"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

// Kind is the recipe that uses a name.
type Kind string

// The kinds that [Names] tells apart.
const (
	Mutex     Kind = "lock"
	RWLock    Kind = "rwlock"
	Semaphore Kind = "semaphore"
	Election  Kind = "election"
	Barrier   Kind = "barrier"
	Latch     Kind = "latch"
	Service   Kind = "service"
	Members   Kind = "membership"

	// candidateRecord is the key beside a candidate's own that holds its identity.
	candidateRecord Kind = "candidate"
)

// labelMax limits the bytes of an owner or a proposal that the index keeps.
const labelMax = 256

// entry is one key of a recipe, in the forms of docs/keys.md.
type entry struct {
	kind    Kind
	name    string
	lease   client.LeaseID
	created client.Revision
	label   string // the owner, a candidate's proposal, or its identity
	mode    string // of a read-write lock
	waits   bool   // for permits; of an instance: it is draining

	arrived time.Time // when the index first had the key
	earlier bool      // the key is older than that
	held    time.Time // since when it holds the lock or leads; zero until a sample sees that
}

// inherit keeps the times of an earlier version of the same key.
func (e *entry) inherit(old *entry) {
	if old != nil && old.created == e.created {
		e.arrived, e.earlier, e.held = old.arrived, old.earlier, old.held
	}
}

// record has the fields of all recipes' values that the index needs.
type record struct {
	Owner   string `json:"owner"`
	Mode    string `json:"mode"`
	Permits int64  `json:"permits"`
	Waits   bool   `json:"waits"`
	ID      string `json:"id"`
	Addr    string `json:"Addr"`
	State   string `json:"state"`
	By      string `json:"by"`
}

// classify returns the entry of a key, or nil if no recipe has a key of that form.
func classify(kv client.KV) *entry {
	if kv.Lease == 0 {
		if name, ok := strings.CutSuffix(kv.Key, ".gen"); ok {
			return &entry{kind: Barrier, name: name}
		}
		if name, ok := strings.CutSuffix(kv.Key, ".count"); ok {
			return &entry{kind: Latch, name: name}
		}
		return nil
	}
	slash := strings.LastIndexByte(kv.Key, '/')
	if slash <= 0 {
		return nil
	}
	var r record
	_ = json.Unmarshal(kv.Value, &r) // other values leave it empty, which tells them apart
	e := &entry{name: kv.Key[:slash], lease: kv.Lease, created: kv.CreateRevision, label: r.Owner}
	last, lease := kv.Key[slash+1:], kv.Lease.String()
	switch {
	case last == lease && strings.HasSuffix(e.name, ".prio"):
		e.kind, e.name, e.label = candidateRecord, strings.TrimSuffix(e.name, ".prio"), r.ID
	case last == lease && (len(kv.Value) == 0 || r.Owner != ""):
		e.kind = Mutex
	case last == lease:
		e.kind, e.label = Election, string(kv.Value[:min(len(kv.Value), labelMax)])
	case strings.HasPrefix(last, lease+"."):
		return classifyShared(e, r)
	case r.Addr != "":
		e.kind, e.waits = Service, r.State == "draining"
	case r.By != "" && !strings.HasSuffix(e.name, ".req"):
		e.kind, e.label = Members, last
	default:
		return nil
	}
	return e
}

// classifyShared completes the entry of a key "<name>/<lease>.<n>".
func classifyShared(e *entry, r record) *entry {
	if r.Permits > 0 {
		e.kind, e.waits = Semaphore, r.Waits
		return e
	}
	for _, mode := range []string{"read", "write"} {
		if name, ok := strings.CutSuffix(e.name, "/"+mode); ok {
			e.kind, e.name, e.mode = RWLock, name, r.Mode
			if e.mode == "" {
				e.mode = mode
			}
			return e
		}
	}
	return nil
}
