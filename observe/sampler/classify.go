package sampler

import (
	"bytes"
	"encoding/json"
	"regexp"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/lastfailure"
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
	// unhealthyMarker is the key of a candidate or instance whose health check keeps failing.
	unhealthyMarker Kind = "unhealthy"
	// lastFailure is the key that says why a leader or instance has ended with an error.
	lastFailure Kind = "failure"
	// queueSettings and topicSettings are the one key that every queue and topic has.
	queueSettings Kind = "queue"
	topicSettings Kind = "topic"
)

// labelMax limits the bytes of an owner or a proposal that the index keeps.
const labelMax = 256

// entry is one key of a recipe, in the forms of docs/internals/keys.md.
type entry struct {
	kind              Kind
	name              string
	namespace         string // of a queue or topic; the name of any other kind includes it
	lease             client.LeaseID
	created, modified client.Revision
	label             string // the owner, a candidate's proposal or identity, or an error
	mode              string // of a read-write lock
	marks             Kind   // of a health marker or a failure: Election or Service
	waits             bool   // for permits; of an instance: it is draining
}

// form is the form of the settings of a queue or topic: their key is
// <namespace><before><name><after>, and their value begins with start.
type form struct {
	kind                 Kind
	before, after, start string
	badName              *regexp.Regexp
}

var (
	queueForm = form{queueSettings, "q/", "/m/config", `{"version":`, regexp.MustCompile(`^$|//|/$|/[ijkmpruwx](/|$)`)}
	topicForm = form{topicSettings, "topics/", "", `{"partitions":`, regexp.MustCompile(`^$|^/|//|/$|[:*]`)}
)

// split returns the namespaces and names that a key may stand for, since a namespace can be
// any prefix. The shortest namespace that is empty or ends in a slash comes first. For a
// queue, all answers lead to the same keys; for a topic they do not, see [locateTopic].
func (f form) split(key string) []address {
	var likely, others []address
	key, found := strings.CutSuffix(key, f.after)
	for at := 0; found; at++ {
		i := strings.Index(key[at:], f.before)
		if i < 0 {
			break
		}
		at += i
		switch name := key[at+len(f.before):]; {
		case f.badName.MatchString(name):
		case at == 0 || key[at-1] == '/':
			likely = append(likely, address{key[:at], name})
		default:
			others = append(others, address{key[:at], name})
		}
	}
	return append(likely, others...)
}

// settingsForms returns the forms that a key has. If it has both, as "faq/topics/m/config" does, its value decides.
func settingsForms(key string) (forms []form) {
	for _, f := range []form{queueForm, topicForm} {
		if len(f.split(key)) > 0 {
			forms = append(forms, f)
		}
	}
	return forms
}

// barrierOf returns the name and the kind of the barrier or latch that a key may belong to.
func barrierOf(key string) (string, Kind) {
	if name, ok := strings.CutSuffix(key, ".gen"); ok {
		return name, Barrier
	}
	if name, ok := strings.CutSuffix(key, ".count"); ok {
		return name, Latch
	}
	return "", ""
}

// record has the fields of all recipes' values that the index needs.
type record struct {
	Owner     string `json:"owner"`
	Mode      string `json:"mode"`
	Permits   int64  `json:"permits"`
	Waits     bool   `json:"waits"`
	ID        string `json:"id"`
	Addr      string `json:"Addr"`
	State     string `json:"state"`
	By        string `json:"by"`
	Unhealthy Kind   `json:"unhealthy"`
	Error     string `json:"error"`
}

// draining is the State of an instance that is being shut down.
const draining = "draining"

// classify returns the entry of a key, or nil if no recipe has a key of that form.
func classify(kv client.KV) *entry {
	if kv.Lease == 0 {
		for _, f := range settingsForms(kv.Key) {
			if bytes.HasPrefix(kv.Value, []byte(f.start)) {
				at := f.split(kv.Key)[0]
				return &entry{kind: f.kind, namespace: at.namespace, name: at.name}
			}
		}
		if name, kind := barrierOf(kv.Key); kind != "" {
			return &entry{kind: kind, name: name}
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
	case r.Unhealthy != "" && strings.HasSuffix(e.name, ".unhealthy"):
		e.kind = unhealthyMarker
		if strings.HasSuffix(kv.Key, lastfailure.Suffix) {
			e.kind = lastFailure
		}
		e.name = strings.TrimSuffix(e.name, ".unhealthy")
		e.marks = r.Unhealthy
		e.label = r.Error[:min(len(r.Error), labelMax)]
	case last == lease && strings.HasSuffix(e.name, ".prio"):
		e.kind, e.name, e.label = candidateRecord, strings.TrimSuffix(e.name, ".prio"), r.ID
	case last == lease && (len(kv.Value) == 0 || r.Owner != ""):
		e.kind = Mutex
	case last == lease:
		e.kind, e.label = Election, string(kv.Value[:min(len(kv.Value), labelMax)])
	case strings.HasPrefix(last, lease+"."):
		return classifyShared(e, r)
	case r.Addr != "":
		e.kind, e.waits = Service, r.State == draining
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
