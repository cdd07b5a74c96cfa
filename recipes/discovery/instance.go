package discovery

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/latchkey-go/latchkey/internal/charset"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/internal/userjson"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
)

// State is an instance's availability.
type State uint8

// The states of an instance.
const (
	// Up means that the instance accepts requests.
	Up State = iota
	// Draining means that the instance finishes its requests and wants no new ones.
	Draining
	// Lost means that the instance is gone, and is listed because there are no others. It occurs only with [KeepLost].
	Lost
)

var stateNames = [...]string{"up", "draining", "lost"}

// String returns "up", "draining" or "lost".
func (s State) String() string {
	if int(s) < len(stateNames) {
		return stateNames[s]
	}
	return fmt.Sprintf("State(%d)", s)
}

// Instance is one server of a service. M is the type of its metadata, which is stored as JSON.
type Instance[M any] struct {
	Service string
	ID      string // unique in the service
	Addr    string // where it serves, such as "10.0.0.1:8080"
	Zone    string // where it runs, for strategies that prefer their own
	Version string // the program's version, for display
	Weight  uint32 // its share of the requests, relative to the others'; zero counts as 1
	State   State
	Meta    M
}

// record is the value of an instance's key: the one of etcd's naming package,
// with what it does not know in fields that it skips.
type record struct {
	Op       int             // always zero: add
	Addr     string          // read by etcd's resolver
	Metadata json.RawMessage // the same
	Zone     string          `json:"zone,omitempty"`
	Version  string          `json:"version,omitempty"`
	Weight   uint32          `json:"weight,omitempty"`
	State    string          `json:"state,omitempty"` // empty means up
	By       string          `json:"by,omitempty"`    // the incarnation: random, another one for each registration

	Withdrawn bool `json:"withdrawn,omitempty"` // the instance cannot serve, and is about to delete its key
}

// unmarshalStored decodes the value of an instance's key. It may have been stored from a file. The text is checked where it is
// used, so that an invalid byte in the metadata does not hide the instance from a reader that only needs its address.
func unmarshalStored(value []byte, into any) error {
	text, textErr := charset.Decode(value)
	if err := json.Unmarshal(text, into); err != nil {
		return cmp.Or(textErr, err)
	}
	return nil
}

func decodeRecord(value []byte) (record, error) {
	var r record
	if err := unmarshalStored(value, &r); err != nil {
		return r, err
	}
	if r.Addr == "" {
		return r, errors.New("record has no address")
	}
	if strings.ContainsRune(r.Addr+r.Zone+r.Version, utf8.RuneError) {
		return r, userjson.Unmarshal(value, new(record))
	}
	return r, nil
}

func (r record) state() State {
	if r.State == Draining.String() {
		return Draining
	}
	return Up
}

func (r *record) setState(s State) {
	r.State = ""
	if s != Up {
		r.State = s.String()
	}
}

// recordOf makes the record of an instance.
func recordOf[M any](in Instance[M], by string) (record, error) {
	meta, err := userjson.Marshal(in.Meta)
	if err != nil {
		return record{}, fmt.Errorf("encode the metadata: %w", err)
	}
	r := record{Addr: in.Addr, Metadata: meta, Zone: in.Zone, Version: in.Version, Weight: in.Weight, By: by}
	r.setState(in.State)
	return r, nil
}

// instanceOf makes the instance of a record.
func instanceOf[M any](service, id string, r record) (Instance[M], error) {
	in := Instance[M]{
		Service: service, ID: id, Addr: r.Addr, Zone: r.Zone, Version: r.Version, Weight: max(1, r.Weight), State: r.state(),
	}
	if len(r.Metadata) == 0 {
		return in, nil
	}
	if err := unmarshalMeta(r.Metadata, &in.Meta); err != nil {
		return in, fmt.Errorf("decode the metadata: %w", err)
	}
	return in, nil
}

// unmarshalMeta refuses text that is not valid, unless the reader's type does not decode it.
func unmarshalMeta(meta json.RawMessage, into any) error {
	switch into.(type) {
	case *json.RawMessage, *struct{}:
		return json.Unmarshal(meta, into)
	}
	return userjson.Unmarshal(meta, into)
}

// newDirectory returns the decoder of a service's keys.
func newDirectory[M any](service string) *follow.Directory[Instance[M]] {
	return follow.NewDirectory(prefix(service), func(id string, value []byte) (Instance[M], error) {
		r, err := decodeRecord(value)
		if err != nil {
			return Instance[M]{}, err
		}
		return instanceOf[M](service, id, r)
	})
}

func checkService(service string) error {
	if err := layout.CheckName(ErrName, service, layout.RequirePath); err != nil {
		return fmt.Errorf("service: %w", err)
	}
	return nil
}

func checkID(id string) error {
	if err := layout.CheckName(ErrName, id, layout.RequireSegment); err != nil {
		return fmt.Errorf("instance id: %w", err)
	}
	return nil
}

// prefix is what the keys of a service begin with.
func prefix(service string) string { return service + "/" }
