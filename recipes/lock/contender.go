package lock

import (
	"encoding/json"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/fence"
)

// Contender is one key in a lock's queue: a holder or a waiter.
type Contender struct {
	Key   string
	Lease client.LeaseID
	Token fence.Token // the key's create revision; the smallest one holds the lock
	Owner string      // as given by WithOwner; empty for etcd's own clients
	// OwnerID is the owner's [ProcessID]; empty with WithOwner, for the agent's callers, and for other clients.
	OwnerID string
	Info    string // as given by WithInfo
	Mode    Mode   // of a read-write lock; ModeWrite for others
	// Permits is the number of permits held or requested from a semaphore, and zero for locks.
	Permits int64
	// Since is when the holder acquired the lock, by its own clock. It is up to two seconds too early. After a long wait,
	// it is the start of that wait for the first second, or for good if a release is requested in that second. It is zero
	// for a waiter, for a read-write lock or semaphore, and for other clients.
	Since time.Time
	// Request is the latest release request, or nil.
	Request *Request
	// BrokenBy names the caller of [Break] while the contender has its time to stop, and is empty otherwise.
	BrokenBy string
}

// Request asks a holder to release its lock.
type Request struct {
	// By identifies the requester, truncated to 256 bytes. Default: the host name and process id.
	By string `json:"by,omitempty"`
	// Reason explains the request, truncated to 256 bytes.
	Reason string `json:"reason,omitempty"`
}

// record is the value of a key. etcd's clients leave it empty and never read it.
type record struct {
	// These two come first, so that the server can compare them; see semtally.go.
	Permits int64 `json:"permits,omitempty"` // of a semaphore
	Tries   bool  `json:"tries,omitempty"`   // with Waits: it leaves at once unless it gets the permits

	Owner   string     `json:"owner,omitempty"`
	OwnerID string     `json:"id,omitempty"`
	Info    string     `json:"info,omitempty"`
	Request *Request   `json:"request,omitempty"`
	Broken  breakState `json:"broken,omitzero"`
	Mode    string     `json:"mode,omitempty"`  // of a read-write lock
	Limit   int64      `json:"limit,omitempty"` // that the contender of a semaphore came with
	Waits   bool       `json:"waits,omitempty"` // set once the contender finds too few free permits
}

// encodedRecord is a record with its value.
type encodedRecord struct {
	record record
	value  []byte
}

// plainRecord caches the value of nearly all keys: that of a lock without options, with the stop time and the second that
// were used last.
var plainRecord atomic.Pointer[encodedRecord]

// encode returns the value, which must not be written to.
func (r record) encode() []byte {
	if r != (record{Owner: defaultOwner(), OwnerID: ProcessID(), Broken: r.Broken}) {
		return r.marshal()
	}
	cached := plainRecord.Load()
	if cached == nil || cached.record != r {
		cached = &encodedRecord{record: r, value: r.marshal()}
		plainRecord.Store(cached)
	}
	return cached.value
}

func (r record) marshal() []byte {
	b, err := json.Marshal(r)
	if err != nil {
		panic(err) // there is nothing in it that cannot be encoded
	}
	return b
}

// recordOf decodes a key's value. One that is no record says nothing about its owner.
func recordOf(kv client.KV) record {
	var r record
	_ = json.Unmarshal(kv.Value, &r)
	return r
}

func contenderOf(kv client.KV) Contender {
	r := recordOf(kv)
	return Contender{
		Key: kv.Key, Lease: kv.Lease, Token: fence.Token(kv.CreateRevision),
		Owner: r.Owner, OwnerID: r.OwnerID, Info: r.Info, Request: r.Request, Permits: r.Permits, BrokenBy: r.Broken.By,
		Since: r.heldSince(),
	}
}

// edited returns the record with one field set, and all others unchanged,
// including unknown ones.
func edited(value []byte, field string, v any) ([]byte, error) {
	fields := make(map[string]json.RawMessage)
	if err := json.Unmarshal(value, &fields); err != nil || len(fields) == 0 {
		return nil, ErrUnreachable
	}
	var err error
	if fields[field], err = json.Marshal(v); err != nil {
		return nil, err
	}
	return json.Marshal(fields)
}
