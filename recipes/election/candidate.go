package election

import (
	"encoding/json"
	"strconv"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/keyrange"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/fence"
)

// Candidate is a participant in an election: the leader or a waiter.
type Candidate struct {
	// ID is the identity given by WithIdentity, or else the lease id in hexadecimal, which is the last segment of Key.
	// A candidate of the agent has its caller's "<host>/<pid>", which need not be unique.
	ID string
	// Term is the create revision of the candidate's key, and its fencing token when it leads. The queue is ordered by
	// Term.
	Term fence.Token
	// Key is the candidate's key, without the client's namespace.
	Key   string
	Lease client.LeaseID
	// Proposal is the candidate's value, as stored.
	Proposal []byte
	// Priority is that of WithPriority; zero for the candidates of etcd's clients.
	Priority int
	// Preempts reports that the candidate asks a leader of lower priority to step down.
	Preempts bool
	// Leads reports whether the candidate is the leader.
	Leads bool
	// Ours is false for a candidate of etcd's clients, which queues like the others but ignores priorities, handovers
	// and requests.
	Ours bool
}

// answersTo says that the candidate has the ID, or the key's last part, that was
// asked for.
func (c Candidate) answersTo(id string) bool {
	return id != "" && (c.ID == layout.TruncateText(id, identityBytesMax) || strings.HasSuffix(c.Key, "/"+id))
}

// record is what a candidate tells of itself beside its proposal, in a key of
// the same lease. etcd's clients have none.
type record struct {
	ID       string `json:"id,omitempty"`
	Digest   string `json:"digest,omitempty"` // of an identity that was truncated; the lease if ID is no identity
	Priority int    `json:"priority,omitempty"`
	Preempts bool   `json:"preempts,omitempty"`
}

// succession names who is to lead next: the value of "<name>.next".
type succession struct {
	To   string      `json:"to"`   // the last part of the candidate's key
	Term fence.Token `json:"term"` // so that a later candidacy of the same session is not meant
	// Preemptible says that HandOver did not choose the successor, so it can be preempted, except by the candidate
	// Former: the leader that stepped down for it.
	Preemptible bool   `json:"preemptible,omitempty"`
	Former      string `json:"former,omitempty"`
}

// protects reports whether a leader that s named is safe from preemption by a candidate.
func (s succession) protects(from string) bool {
	return s.To != "" && (!s.Preemptible || s.Former == from)
}

// Keys of an election. Those of its candidates are etcd's; all others stand
// beside them, as whatever is below "<name>/" counts as a candidate. Only all
// spans two kinds of keys: other names, such as "<name>.queue", sort between them.
type keys string

func (k keys) candidates() string { return string(k) + "/" }

func (k keys) candidate(id string) string { return k.candidates() + id }

func (k keys) records() string { return string(k) + layout.RecordsDir }

func (k keys) record(id string) string { return k.records() + id }

func (k keys) next() string { return string(k) + layout.NextSuffix }

// requests are those to the leader of one term.
func (k keys) requests(term fence.Token) string {
	return string(k) + layout.RequestsDir + strconv.FormatUint(uint64(term), 10) + "/"
}

// all spans everything that says who leads, for one watch. It can have unrelated keys too.
// ('.' comes right before '/'.)
func (k keys) all() (from string, to client.RangeOption) {
	return k.next(), client.Range(keyrange.PrefixEnd(k.candidates()))
}

// candidateID returns the last part of a candidate's key; ok is false for any
// other key.
func (k keys) candidateID(key string) (id string, ok bool) {
	id, ok = strings.CutPrefix(key, k.candidates())
	return id, ok && isLease(id)
}

// recordID returns whose record a key is; ok is false for any other key.
func (k keys) recordID(key string) (id string, ok bool) {
	id, ok = strings.CutPrefix(key, k.records())
	return id, ok && isLease(id)
}

// concerns says that a key says something about who leads.
func (k keys) concerns(key string) bool {
	_, candidate := k.candidateID(key)
	_, record := k.recordID(key)
	return candidate || record || key == k.next()
}

func isLease(id string) bool {
	_, numbered, ok := layout.ParseID(id)
	return ok && !numbered
}

// decodeRecord reads a record. What can not be read is the record of nobody in
// particular, and ranks like one that says nothing.
func decodeRecord(value []byte) record {
	var r record
	_ = json.Unmarshal(value, &r)
	return r
}

func decodeSuccession(value []byte) succession {
	var s succession
	if json.Unmarshal(value, &s) != nil {
		return succession{}
	}
	return s
}

// encode makes the bytes of a record or a succession, which always can be made.
func encode(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return b
}
