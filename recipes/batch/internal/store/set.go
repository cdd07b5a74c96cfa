package store

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
)

func (s *Store) setKey() string { return s.prefix + layout.BatchSet }

func (s *Store) setValue() []byte { return encode(layout.BatchSetValue{Format: format, Name: s.name}) }

// opRegister creates the key by which tools find the set.
func (s *Store) opRegister() client.Op {
	return client.OpTxn([]client.Compare{client.Missing(s.setKey())}, []client.Op{client.OpPut(s.setKey(), s.setValue())}, nil)
}

// UnregisterIfEmpty deletes the set's key if the set has no batch.
func (s *Store) UnregisterIfEmpty(ctx context.Context) error {
	sum, err := s.Summary(ctx)
	if err != nil || !sum.registered || sum.Open+sum.Ended > 0 {
		return err
	}
	_, err = s.client.Txn().
		If(client.Missing(s.prefix+layout.BatchOpen, client.Prefix()), client.Missing(s.prefix+layout.BatchEnded, client.Prefix())).
		Then(client.OpDelete(s.setKey())).
		Commit(ctx)
	return err
}

// Summary describes a set.
type Summary struct {
	Open, Ended int
	Collector   Collector

	registered bool // the set's key exists, and is not a program's own
}

// Summary reads the set in one request.
func (s *Store) Summary(ctx context.Context) (Summary, error) {
	res, _, err := s.read(ctx,
		opCount(s.prefix+layout.BatchOpen),
		opCount(s.prefix+layout.BatchEnded),
		client.OpGet(s.collectorKey()),
		client.OpGet(s.setKey()),
	)
	if err != nil {
		return Summary{}, err
	}
	return Summary{
		Open:       int(res.Results[0].Get.Count),
		Ended:      int(res.Results[1].Get.Count),
		Collector:  decodeCollector(found(res.Results[2])),
		registered: bytes.Equal(found(res.Results[3]).Value, s.setValue()),
	}, nil
}

// Names returns the sorted names of the sets in the client's namespace.
func Names(ctx context.Context, c *client.Client) ([]string, error) {
	scan := scanKeys(c, layout.BatchRoot)
	scan.Skip = skipSection
	var names []string
	for key, err := range scan.KVs(ctx) {
		if err != nil {
			return nil, err
		}
		if _, ok := layout.BatchSettings.Name(key.Key); !ok {
			continue
		}
		kv, err := c.GetOne(ctx, key.Key)
		if err != nil && !errors.Is(err, client.ErrNotFound) {
			return nil, err
		}
		if name, ok := layout.BatchSetName(kv.Value); ok {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names, nil
}

// skipSection returns "batch/<name>/<section>/" for a key below such a prefix, and otherwise "".
func skipSection(last client.KV) string {
	segments := strings.SplitAfterN(last.Key, "/", 4)
	if len(segments) < 4 {
		return ""
	}
	return strings.Join(segments[:3], "")
}
