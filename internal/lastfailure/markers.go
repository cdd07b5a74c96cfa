package lastfailure

import (
	"context"
	"iter"
	"slices"

	"github.com/google/uuid"

	"github.com/latchkey-go/latchkey/client"
)

// MarkerPrefix returns the prefix of the health markers of an election or service. A marker is a leased key that a process
// keeps while its health check fails.
func MarkerPrefix(name string) string { return name + ".unhealthy/" }

// MarkerKey returns the key of a process's marker. It ends with a UUID that is derived from id, so no id collides with [Suffix].
func MarkerKey(name, id string) string {
	return MarkerPrefix(name) + uuid.NewSHA1(uuid.Nil, []byte(id)).String()
}

// Markers is a set of markers of one service. The zero value is empty.
type Markers struct {
	service string
	keys    map[string]bool
}

// MarkersOf returns the set of the given keys.
func MarkersOf(service string, kvs iter.Seq[client.KV]) Markers {
	m := Markers{service: service, keys: make(map[string]bool)}
	for kv := range kvs {
		m.keys[kv.Key] = true
	}
	return m
}

// Has reports whether the instance with this id has a marker.
func (m Markers) Has(id string) bool { return m.keys[MarkerKey(m.service, id)] }

// Getter is the part of a [*client.Client] that ReadMarkers uses.
type Getter interface {
	Get(ctx context.Context, key string, opts ...client.GetOption) (*client.GetResult, error)
}

// ReadMarkers returns the current markers of a service.
func ReadMarkers(ctx context.Context, c Getter, service string) (Markers, error) {
	res, err := c.Get(ctx, MarkerPrefix(service), client.Prefix(), client.KeysOnly())
	if err != nil {
		return Markers{}, err
	}
	return MarkersOf(service, slices.Values(res.KVs)), nil
}
